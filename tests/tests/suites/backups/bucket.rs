//! One S3 bucket on a loopback port, with the requests that `object_store` makes and switches for faults.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};

use axum::Router;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Query, State};
use axum::http::{HeaderMap, Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};

const KEY_ID: &str = "AKIDFORTESTS";
pub const SECRET: &str = "secret-for-tests";
/// Small, so that listings take several requests.
const PAGE: usize = 4;

#[derive(Default)]
pub struct Contents {
    pub objects: BTreeMap<String, Vec<u8>>,
    /// The key of each completed upload, in order.
    pub uploads: Vec<String>,
    pub parts: BTreeMap<(String, u32), Bytes>,
    pub denies: bool,
    pub corrupts: bool,
}

pub struct Bucket {
    contents: Arc<Mutex<Contents>>,
    endpoint: String,
    credentials: tempfile::NamedTempFile,
    _runtime: tokio::runtime::Runtime,
}

impl Bucket {
    pub fn start() -> Bucket {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let contents = Arc::<Mutex<Contents>>::default();
        let router = Router::new().fallback(serve).layer(DefaultBodyLimit::disable()).with_state(contents.clone());
        runtime.spawn(axum::serve(listener, router).into_future());
        let credentials = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&credentials, format!("aws_access_key_id = {KEY_ID}\naws_secret_access_key = {SECRET}\n"))
            .unwrap();
        Bucket { contents, endpoint, credentials, _runtime: runtime }
    }

    /// The flags that reach `s3://backups`.
    pub fn flags(&self) -> [&str; 4] {
        let credentials: &Path = self.credentials.path();
        ["--s3-endpoint", &self.endpoint, "--s3-credentials-file", credentials.to_str().unwrap()]
    }

    pub fn contents(&self) -> MutexGuard<'_, Contents> {
        self.contents.lock().unwrap()
    }
}

async fn serve(
    State(contents): State<Arc<Mutex<Contents>>>,
    Query(query): Query<BTreeMap<String, String>>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let mut contents = contents.lock().unwrap();
    let signature = headers.get(header::AUTHORIZATION).map_or("", |value| value.to_str().unwrap());
    if contents.denies || !signature.contains(&format!("Credential={KEY_ID}/")) {
        return error(StatusCode::FORBIDDEN, "AccessDenied");
    }
    let Some(key) = uri.path().strip_prefix("/backups").map(|key| key.trim_start_matches('/').to_owned()) else {
        return error(StatusCode::NOT_FOUND, "NoSuchBucket");
    };
    let respond = |body: Vec<u8>| {
        ([(header::ETAG, "\"1\""), (header::LAST_MODIFIED, "Thu, 01 Jan 2026 00:00:00 GMT")], body).into_response()
    };
    match (method, query.get("partNumber")) {
        (Method::GET, _) if key.is_empty() => respond(list(&contents, &query).into()),
        (Method::GET, _) => match (contents.objects.get(&key), headers.get(header::RANGE)) {
            (None, _) => error(StatusCode::NOT_FOUND, "NoSuchKey"),
            (Some(bytes), None) => respond(bytes.clone()),
            (Some(bytes), Some(range)) => {
                let last = range.to_str().unwrap().strip_prefix("bytes=0-").unwrap().parse::<usize>().unwrap();
                let last = last.min(bytes.len() - 1);
                let range = [(header::CONTENT_RANGE, format!("bytes 0-{last}/{}", bytes.len()))];
                (StatusCode::PARTIAL_CONTENT, range, respond(bytes[..=last].to_vec())).into_response()
            }
        },
        (Method::PUT, Some(number)) => {
            contents.parts.insert((key, number.parse().unwrap()), body);
            respond(Vec::new())
        }
        (Method::PUT, None) => {
            contents.store(key, body.to_vec());
            respond(Vec::new())
        }
        (Method::POST, _) if query.contains_key("uploads") => respond("<R><UploadId>1</UploadId></R>".into()),
        (Method::POST, _) => {
            let parts: Vec<Bytes> =
                contents.parts.extract_if(.., |(of, _), _| *of == key).map(|(_, part)| part).collect();
            contents.store(key, parts.concat());
            respond("<R><ETag>1</ETag></R>".into())
        }
        (Method::DELETE, _) => {
            contents.objects.remove(&key);
            StatusCode::NO_CONTENT.into_response()
        }
        _ => error(StatusCode::NOT_IMPLEMENTED, "NotImplemented"),
    }
}

impl Contents {
    fn store(&mut self, key: String, mut bytes: Vec<u8>) {
        if self.corrupts {
            *bytes.last_mut().unwrap() ^= 1;
        }
        self.uploads.push(key.clone());
        self.objects.insert(key, bytes);
    }
}

fn list(contents: &Contents, query: &BTreeMap<String, String>) -> String {
    let parameter = |name: &str| query.get(name).map_or("", String::as_str);
    let (prefix, is_recursive) = (parameter("prefix"), parameter("delimiter").is_empty());
    let is_listed = |key: &str| {
        key > parameter("continuation-token")
            && key.strip_prefix(prefix).is_some_and(|rest| is_recursive || !rest.contains('/'))
    };
    let page: Vec<_> = contents.objects.iter().filter(|(key, _)| is_listed(key)).take(PAGE).collect();
    let mut xml = "<ListBucketResult>".to_owned();
    for (key, bytes) in &page {
        let (size, time) = (bytes.len(), "2026-01-01T00:00:00Z");
        xml += &format!("<Contents><Key>{key}</Key><Size>{size}</Size><LastModified>{time}</LastModified></Contents>");
    }
    let directories = contents.objects.keys().filter_map(|key| Some(key.strip_prefix(prefix)?.split_once('/')?.0));
    for name in directories.filter(|_| !is_recursive).collect::<BTreeSet<_>>() {
        xml += &format!("<CommonPrefixes><Prefix>{prefix}{name}/</Prefix></CommonPrefixes>");
    }
    if let Some((last, _)) = page.get(PAGE - 1) {
        xml += &format!("<NextContinuationToken>{last}</NextContinuationToken>");
    }
    xml + "</ListBucketResult>"
}

fn error(status: StatusCode, code: &str) -> Response {
    (status, format!("<Error><Code>{code}</Code><Message>from the test</Message></Error>")).into_response()
}
