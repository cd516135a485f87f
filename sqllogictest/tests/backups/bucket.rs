//! [`Bucket`]: an S3 server in memory on loopback, which can refuse deletes and run out of space.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};

#[derive(Default)]
pub(crate) struct BucketState {
    pub(crate) files: BTreeMap<String, Vec<u8>>,
    pub(crate) refuses_deletes: bool,
    /// The most files.
    pub(crate) quota: Option<usize>,
}

pub(crate) struct Bucket {
    state: Arc<Mutex<BucketState>>,
    pub(crate) url: String,
}

impl Bucket {
    pub(crate) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = listener.local_addr().unwrap();
        let state = Arc::<Mutex<BucketState>>::default();
        let served = Arc::clone(&state);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let state = Arc::clone(&served);
                std::thread::spawn(move || serve(&stream, &state));
            }
        });
        let url = format!(
            "s3://b/p?endpoint=http://{endpoint}&access_key_id=tests&secret_access_key=of9tests"
        );
        Self { state, url }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, BucketState> {
        self.state.lock().unwrap()
    }

    pub(crate) fn manifests(&self) -> usize {
        self.state()
            .files
            .keys()
            .filter(|key| key.contains("/manifest."))
            .count()
    }
}

/// Answers one request.
fn serve(mut stream: &TcpStream, state: &Mutex<BucketState>) -> Option<()> {
    let (mut reader, mut head) = (BufReader::new(stream), String::new());
    while !head.ends_with("\r\n\r\n") {
        reader
            .read_line(&mut head)
            .ok()
            .filter(|bytes| *bytes > 0)?;
    }
    let header = |name| head.lines().find_map(|line| line.strip_prefix(name));
    let mut body = vec![0; header("content-length: ").map_or(0, |bytes| bytes.parse().unwrap())];
    reader.read_exact(&mut body).ok()?;
    let mut words = head.split(' ');
    let (method, target) = (words.next()?, words.next()?.replace("%2F", "/"));
    let is_conditional = header("if-none-match: ").is_some();
    let (status, body) = state
        .lock()
        .unwrap()
        .answer(method, &target, is_conditional, body);
    let head = format!(
        "HTTP/1.1 {status} -\r\nContent-Length: {}\r\nETag: \"1\"\r\nConnection: close\r\n\
         Last-Modified: Mon, 01 Jan 2024 00:00:00 GMT\r\n\r\n",
        body.len()
    );
    stream.write_all(&[head.into_bytes(), body].concat()).ok()
}

impl BucketState {
    fn answer(
        &mut self,
        method: &str,
        target: &str,
        is_conditional: bool,
        body: Vec<u8>,
    ) -> (u16, Vec<u8>) {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let key = path.strip_prefix("/b/").unwrap_or_default();
        let prefix = query
            .split('&')
            .find_map(|pair| pair.strip_prefix("prefix="));
        match (method, prefix) {
            ("PUT", _) if is_conditional && self.files.contains_key(key) => (412, Vec::new()),
            ("PUT", _) if self.quota.is_some_and(|quota| self.files.len() >= quota) => {
                (403, Vec::new())
            }
            ("PUT", _) => {
                self.files.insert(key.to_owned(), body);
                (200, Vec::new())
            }
            ("GET", Some(prefix)) => {
                let found = self.files.iter().filter(|(key, _)| key.starts_with(prefix));
                let entries = String::from_iter(found.map(|(key, file)| {
                    let time = "<LastModified>2024-01-01T00:00:00Z</LastModified>";
                    format!(
                        "<Contents><Key>{key}</Key><Size>{}</Size>{time}</Contents>",
                        file.len()
                    )
                }));
                (
                    200,
                    format!("<ListBucketResult>{entries}</ListBucketResult>").into(),
                )
            }
            ("GET", None) => self
                .files
                .get(key)
                .map_or((404, Vec::new()), |file| (200, file.clone())),
            ("POST", _) if !self.refuses_deletes => {
                let request = String::from_utf8(body).unwrap();
                let keys = request
                    .split("<Key>")
                    .filter_map(|rest| rest.split_once("</Key>"));
                let entries = String::from_iter(keys.map(|(key, _)| {
                    self.files.remove(key);
                    format!("<Deleted><Key>{key}</Key></Deleted>")
                }));
                (
                    200,
                    format!("<DeleteResult>{entries}</DeleteResult>").into(),
                )
            }
            _ => (403, Vec::new()),
        }
    }
}
