//! Tests of the S3 client. A mock takes the place of the whole HTTP client, so no request leaves the process.

use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::*;
use crate::files::location::Location;

const KEYS: &str = "access_key_id=id&secret_access_key=secret";

/// Records the requests, and answers each after the next of `delays`.
#[derive(Clone, Debug, Default)]
struct MockServer {
    requests: Arc<Mutex<Vec<String>>>,
    delays: Arc<Mutex<Vec<Duration>>>,
}

impl HttpConnector for MockServer {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for MockServer {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (uri, headers) = (request.uri(), request.headers());
        self.requests.lock().push(format!("{uri} {headers:?}"));
        let delay = self.delays.lock().pop();
        sleep(delay.unwrap_or_default()).await;
        let body = match uri.path() {
            "/keys" => {
                r#"{"AccessKeyId": "of-role", "SecretAccessKey": "s", "Token": "t", "Expiration": "2999-01-01T00:00:00Z"}"#
            }
            _ if uri.host() == Some("sts.test") => {
                "<R><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>of-role</AccessKeyId>\
                 <SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken>\
                 <Expiration>2999-01-01T00:00:00Z</Expiration></Credentials></AssumeRoleWithWebIdentityResult></R>"
            }
            _ => "",
        };
        let mut response = HttpResponse::new(body.to_owned().into());
        response.headers_mut().insert("etag", 1.into());
        Ok(response)
    }
}

impl MockServer {
    fn store(&self, parameters: &str, variables: &[(&str, &str)]) -> Arc<dyn ObjectStore> {
        let location = Location::parse(&format!("s3://b/p?endpoint=http://s3.test&{parameters}"));
        let variable = |name: &str| {
            let found = variables.iter().find(|(own, _)| *own == name);
            found.map(|(_, value)| (*value).to_owned())
        };
        let store = location
            .unwrap()
            .store_over(Arc::new(self.clone()), &variable);
        store.unwrap()
    }

    async fn put(&self, store: &dyn ObjectStore, bytes: usize) -> Vec<String> {
        let path = Path::from("file");
        store.put(&path, vec![0; bytes].into()).await.unwrap();
        std::mem::take(&mut self.requests.lock())
    }
}

#[tokio::test(start_paused = true)]
async fn a_silent_request_is_repeated_after_a_time_that_fits_its_size() {
    let server = MockServer::default();
    let (store, began) = (server.store(KEYS, &[]), Instant::now());
    server.delays.lock().push(Duration::from_secs(3_600));
    assert_eq!(server.put(&*store, 1_000).await.len(), 2);
    assert!(began.elapsed() < SILENCE_MAX + Duration::from_secs(5));
    server.delays.lock().push(SILENCE_MAX * 2);
    assert_eq!(server.put(&*store, 1 << 20).await.len(), 1);
}

#[tokio::test]
async fn an_upload_has_a_checksum_unless_the_url_declines_it() {
    let server = MockServer::default();
    for (parameters, has_checksum) in [
        (KEYS.to_owned(), true),
        (format!("{KEYS}&checksum=off"), false),
    ] {
        let requests = server.put(&*server.store(&parameters, &[]), 0).await;
        let header = r#""x-amz-checksum-sha256": "47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU=""#;
        assert_eq!(requests[0].contains(header), has_checksum, "{requests:?}");
    }
}

#[tokio::test]
async fn the_role_of_a_task_or_a_pod_signs_the_requests() {
    let folder = tempfile::tempdir().unwrap();
    let token = folder.path().join("token");
    std::fs::write(&token, "token").unwrap();
    let token = token.to_str().unwrap();
    let environments: [&[(&str, &str)]; 3] = [
        &[("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "/keys")],
        &[
            (
                "AWS_CONTAINER_CREDENTIALS_FULL_URI",
                "http://agent.test/keys",
            ),
            ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", token),
        ],
        &[
            ("AWS_WEB_IDENTITY_TOKEN_FILE", token),
            ("AWS_ROLE_ARN", "arn"),
            ("AWS_ENDPOINT_URL_STS", "https://sts.test"),
        ],
    ];
    for variables in environments {
        let server = MockServer::default();
        let store = server.store("credentials=instance", variables);
        let requests = server.put(&*store, 0).await;
        assert_eq!(requests.len(), 2, "{requests:?}");
        assert!(requests[1].contains("Credential=of-role/"), "{requests:?}");
    }
}
