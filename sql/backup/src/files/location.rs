//! [`Location`]: a folder or a place in S3, with its keys. Neither its text nor an error here shows a key.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, Checksum};
use object_store::client::{HttpConnector, ReqwestConnector};
use object_store::local::LocalFileSystem;
use object_store::prefix::PrefixStore;
use object_store::{ClientOptions, ObjectStore, RetryConfig};
use pontoon_base::error::{SqlError, SqlState};
use serde::{Deserialize, Serialize};
use url::Url;

use super::s3::{TimedConnector, with_role};

/// The parameters of an S3 URL, each with the variable of the environment that stands in for it.
const PARAMETERS: [(&str, &str); 7] = [
    ("endpoint", "AWS_ENDPOINT_URL"),
    ("region", "AWS_REGION"),
    ("access_key_id", "AWS_ACCESS_KEY_ID"),
    ("secret_access_key", "AWS_SECRET_ACCESS_KEY"),
    ("session_token", "AWS_SESSION_TOKEN"),
    ("credentials", ""),
    ("checksum", ""),
];
/// The parameters that have only one value.
const SWITCHES: [(&str, &str); 2] = [("credentials", "instance"), ("checksum", "off")];
const SECRETS: [&str; 3] = ["access_key_id", "secret_access_key", "session_token"];
/// How long a request is repeated before the target counts as unreachable.
const RETRY_TIME_MAX: Duration = Duration::from_secs(30);
/// The longest request, which is that of a large file on a slow line. [`TimedConnector`] ends others sooner.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(600);

/// Where backups lie.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) enum Location {
    Folder(PathBuf),
    S3 {
        bucket: String,
        prefix: String,
        parameters: BTreeMap<String, String>,
    },
}

fn invalid(message: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message.into()).with_hint(
        "Give an absolute path, or s3://bucket/prefix?endpoint=...&region=...&access_key_id=...&secret_access_key=...",
    )
}

fn variable_of_process(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

impl Location {
    pub(crate) fn parse(text: &str) -> Result<Self, SqlError> {
        if text.starts_with('/') {
            return Ok(Self::Folder(PathBuf::from(text).components().collect()));
        }
        // A key may hold a plus sign, which the form of a query takes for a blank.
        let url = Url::parse(&text.replace('+', "%2B"));
        let url = url.map_err(|_| {
            invalid("the location of backups is neither an absolute path nor a URL")
        })?;
        match url.scheme() {
            "file" => url
                .to_file_path()
                .map(|path| Self::Folder(path.components().collect()))
                .map_err(|()| invalid("a file URL must have an absolute path and no host")),
            "s3" => Self::of_s3(&url),
            other => Err(
                SqlError::unsupported(format!("a backup at a {other}:// URL")).with_hint(
                    "Use a folder, or s3:// with the endpoint of a service that speaks S3.",
                ),
            ),
        }
    }

    fn of_s3(url: &Url) -> Result<Self, SqlError> {
        let bucket = url
            .host_str()
            .filter(|_| url.username().is_empty() && url.port().is_none());
        let bucket =
            bucket.ok_or_else(|| invalid("an S3 URL must begin with the name of a bucket"))?;
        let prefix = object_store::path::Path::from_url_path(url.path());
        let prefix = prefix.map_err(|_| invalid("the S3 URL has an invalid path"))?;
        let mut parameters = BTreeMap::new();
        for (name, value) in url.query_pairs() {
            let name = name.to_ascii_lowercase();
            let name = name.strip_prefix("aws_").unwrap_or(&name);
            let is_known = PARAMETERS.iter().any(|(known, _)| *known == name);
            if !is_known || SWITCHES.iter().any(|own| own.0 == name && own.1 != value) {
                let known =
                    PARAMETERS.map(
                        |(name, _)| match SWITCHES.iter().find(|own| own.0 == name) {
                            Some((_, value)) => format!("{name}={value}"),
                            None => name.to_owned(),
                        },
                    );
                return Err(invalid("the S3 URL has an unknown parameter")
                    .with_detail(format!("The parameters are {}.", known.join(", "))));
            }
            parameters.insert(name.to_owned(), value.into_owned());
        }
        Ok(Self::S3 {
            bucket: bucket.to_owned(),
            prefix: prefix.into(),
            parameters,
        })
    }

    fn parameter(&self, name: &str) -> Option<String> {
        self.parameter_or(name, &variable_of_process)
    }

    /// A parameter of the URL, or else the variable of `environment` that stands in for it.
    fn parameter_or(
        &self,
        name: &str,
        environment: &dyn Fn(&str) -> Option<String>,
    ) -> Option<String> {
        let Self::S3 { parameters, .. } = self else {
            return None;
        };
        // The keys come from one place, so a token of the environment is not added to those of the URL.
        if parameters.contains_key(name)
            || (SECRETS.contains(&name) && parameters.contains_key("access_key_id"))
        {
            return parameters.get(name).cloned();
        }
        let (_, variable) = PARAMETERS
            .iter()
            .find(|(known, variable)| *known == name && !variable.is_empty())?;
        environment(variable)
    }

    /// A store whose root is this location. A folder must exist.
    pub(super) fn store(&self) -> Result<Arc<dyn ObjectStore>, SqlError> {
        // The HTTP client takes the ciphers of the process. Only the first call installs them.
        #[expect(deprecated, reason = "the same ciphers as those of the server")]
        let _ = tokio_rustls::rustls::crypto::ring::default_provider().install_default();
        self.store_over(Arc::new(ReqwestConnector::default()), &variable_of_process)
    }

    /// [`Self::store`] with an HTTP client and the variables of an environment.
    pub(super) fn store_over(
        &self,
        http: Arc<dyn HttpConnector>,
        environment: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Arc<dyn ObjectStore>, SqlError> {
        let parameter = |name| self.parameter_or(name, environment);
        let failed = |error: object_store::Error| {
            let message = format!(
                "could not open {self}: {}",
                self.without_secrets(error.to_string())
            );
            SqlError::new(SqlState::IO_ERROR, message)
        };
        let (bucket, prefix) = match self {
            Self::Folder(path) => {
                let store = LocalFileSystem::new_with_prefix(path).map_err(failed)?;
                return Ok(Arc::new(store));
            }
            Self::S3 { bucket, prefix, .. } => (bucket, prefix),
        };
        let endpoint = parameter("endpoint");
        if endpoint
            .as_ref()
            .is_some_and(|own| !Url::parse(own).is_ok_and(|url| url.scheme().starts_with("http")))
        {
            return Err(invalid(
                "the endpoint of S3 must be a URL that begins with https:// or http://",
            ));
        }
        // The client does not open on a machine without certificates, although plain HTTP needs none.
        let is_plain = endpoint
            .as_ref()
            .is_some_and(|own| own.starts_with("http:"));
        let options = ClientOptions::new()
            .with_no_system_certificates(
                is_plain && rustls_native_certs::load_native_certs().certs.is_empty(),
            )
            .with_allow_http(endpoint.is_some())
            .with_timeout(REQUEST_TIME_MAX);
        let mut builder = AmazonS3Builder::new()
            .with_bucket_name(bucket)
            .with_client_options(options)
            .with_http_connector(TimedConnector(http))
            .with_retry(RetryConfig {
                retry_timeout: RETRY_TIME_MAX,
                ..RetryConfig::default()
            });
        // A bucket with Object Lock refuses an upload without a checksum.
        if parameter("checksum").is_none() {
            builder = builder.with_checksum_algorithm(Checksum::SHA256);
        }
        match SECRETS.map(parameter) {
            [Some(id), Some(secret), token] => {
                builder = builder.with_access_key_id(id).with_secret_access_key(secret);
                builder = token.into_iter().fold(builder, AmazonS3Builder::with_token);
            }
            [None, None, _] if parameter("credentials").is_some() => builder = with_role(builder, environment),
            _ => return Err(invalid(format!("there are no keys for {self}")).with_detail(
                "Give access_key_id and secret_access_key in the URL, or AWS_ACCESS_KEY_ID and \
                 AWS_SECRET_ACCESS_KEY in the environment of the nodes, or credentials=instance for the machine's role.",
            )),
        }
        builder = endpoint
            .into_iter()
            .fold(builder, AmazonS3Builder::with_endpoint);
        builder = parameter("region")
            .into_iter()
            .fold(builder, AmazonS3Builder::with_region);
        let prefix = object_store::path::Path::parse(prefix).map_err(SqlError::internal)?;
        Ok(Arc::new(PrefixStore::new(
            builder.build().map_err(failed)?,
            prefix,
        )))
    }

    /// Removes the keys from a message of the server.
    pub(super) fn without_secrets(&self, message: String) -> String {
        let secrets = SECRETS.iter().filter_map(|name| self.parameter(name));
        secrets
            .filter(|secret| !secret.is_empty())
            .fold(message, |message, secret| message.replace(&secret, "***"))
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Folder(path) => path.display().fmt(f),
            Self::S3 { bucket, prefix, .. } => write!(f, "s3://{bucket}/{prefix}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_read_as_written_and_never_shown() {
        let url = "s3://b/some/where?AWS_ACCESS_KEY_ID=id7&secret_access_key=a+b/c%26";
        let location = Location::parse(url).unwrap();
        assert_eq!(location.to_string(), "s3://b/some/where");
        assert_eq!(location.parameter("secret_access_key").unwrap(), "a+b/c&");
        assert_eq!(
            location.without_secrets("id7 is wrong".into()),
            "*** is wrong"
        );
        for bad in [
            "s3://hush:hush@b",
            "s3://b?hush",
            "s3://b?credentials=hush",
            "hush/relative",
        ] {
            let error = Location::parse(bad).err().unwrap();
            assert!(!format!("{error:?}").contains("hush"), "{error:?}");
        }
        for folder in ["/var/b/", "file:///var/b"] {
            assert_eq!(Location::parse(folder).unwrap().to_string(), "/var/b");
        }
    }
}
