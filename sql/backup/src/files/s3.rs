//! What Pontoon adds to the S3 client of `object_store`: time limits by size, and the roles of containers.
//!
//! The library has one time limit for all requests. It must fit the largest file, so one lost request for a small one
//! would stop the record of changes for minutes. [`TimedConnector`] ends such a request early, and the library repeats it.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use futures::TryStreamExt;
use object_store::ClientOptions;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use tokio::time::timeout;

/// How long a server may be silent, before its answer and within it.
const SILENCE_MAX: Duration = Duration::from_secs(15);
/// The same for a listing or a deletion of many files, on which the server works for longer.
const BULK_SILENCE_MAX: Duration = Duration::from_secs(60);
/// An upload gets one more second for each so many bytes.
const UPLOAD_BYTES_PER_SECOND_MIN: usize = 32 << 10;
/// The most memory that is reserved for an answer before it arrives.
const RESERVED_BYTES_MAX: usize = 64 << 20;

/// The variables by which EKS and ECS give a role to a container, and the one that moves the metadata service.
const ROLE_VARIABLES: [(&str, AmazonS3ConfigKey); 8] = {
    use AmazonS3ConfigKey as Key;
    [
        ("AWS_WEB_IDENTITY_TOKEN_FILE", Key::WebIdentityTokenFile),
        ("AWS_ROLE_ARN", Key::RoleArn),
        ("AWS_ROLE_SESSION_NAME", Key::RoleSessionName),
        ("AWS_ENDPOINT_URL_STS", Key::StsEndpoint),
        (
            "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
            Key::ContainerCredentialsRelativeUri,
        ),
        (
            "AWS_CONTAINER_CREDENTIALS_FULL_URI",
            Key::ContainerCredentialsFullUri,
        ),
        (
            "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
            Key::ContainerAuthorizationTokenFile,
        ),
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT", Key::MetadataEndpoint),
    ]
};

/// Has the client take its keys from the role of the pod, the task or else the machine. The library's `from_env` would
/// also let other variables override the URL.
pub(super) fn with_role(
    builder: AmazonS3Builder,
    variable: &dyn Fn(&str) -> Option<String>,
) -> AmazonS3Builder {
    let set = ROLE_VARIABLES.into_iter();
    let set = set.filter_map(|(name, key)| Some((key, variable(name)?)));
    set.fold(builder, |builder, (key, value)| {
        builder.with_config(key, value)
    })
}

/// Limits the time of each request of another connector's clients.
#[derive(Debug)]
pub(super) struct TimedConnector(pub(super) Arc<dyn HttpConnector>);

impl HttpConnector for TimedConnector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(TimedClient(self.0.connect(options)?)))
    }
}

#[derive(Debug)]
struct TimedClient(HttpClient);

async fn within<T>(
    limit: Duration,
    step: impl Future<Output = Result<T, HttpError>>,
) -> Result<T, HttpError> {
    let silent = |_| {
        let message = format!("the server has not answered within {} s", limit.as_secs());
        HttpError::new(HttpErrorKind::Timeout, std::io::Error::other(message))
    };
    timeout(limit, step).await.map_err(silent)?
}

#[async_trait]
impl HttpService for TimedClient {
    /// Reads the whole answer, as every caller would, so that the library also repeats a request whose body stalls.
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let silence_max = request
            .uri()
            .query()
            .map_or(SILENCE_MAX, |_| BULK_SILENCE_MAX);
        let upload_seconds = request.body().content_length() / UPLOAD_BYTES_PER_SECOND_MIN;
        let limit = silence_max + Duration::from_secs(upload_seconds as u64);
        // The library does not repeat a conditional write after a timeout. Its callers recognise their own file.
        let is_conditional = request.headers().contains_key("if-none-match");
        let repeatable = |error: HttpError| match error.kind() {
            HttpErrorKind::Timeout if is_conditional => {
                HttpError::new(HttpErrorKind::Request, error)
            }
            _ => error,
        };
        let answer = within(limit, self.0.execute(request)).await;
        let (head, body) = answer.map_err(repeatable)?.into_parts();
        let length = head.headers.get("content-length");
        let length = length.and_then(|text| text.to_str().ok()?.parse().ok());
        let mut whole = BytesMut::with_capacity(RESERVED_BYTES_MAX.min(length.unwrap_or(0)));
        let mut chunks = body.bytes_stream();
        while let Some(chunk) = within(silence_max, chunks.try_next()).await? {
            whole.extend_from_slice(&chunk);
        }
        Ok(HttpResponse::from_parts(head, Bytes::from(whole).into()))
    }
}

#[cfg(test)]
mod tests;
