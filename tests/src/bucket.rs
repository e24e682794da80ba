//! One S3 bucket on a loopback port, with the requests that `object_store` makes and switches for faults. It requires
//! checksums, as with Object Lock. The same port serves as the metadata service and STS.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::{Query, State};
use axum::http::request::Parts;
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use futures::{StreamExt, TryStreamExt, stream};

const KEY_ID: &str = "AKIDFORTESTS";
pub const SECRET: &str = "secret-for-tests";
pub const ROLE_TOKEN: &str = "session-for-tests";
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
    /// Keys with this prefix cannot be deleted.
    pub locked: Option<String>,
    pub bytes_per_second: Option<u32>,
    /// The name of the instance role.
    pub role: &'static str,
    pub requests: Vec<Parts>,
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
        let router = Router::new().fallback(serve).with_state(contents.clone());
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

async fn serve(State(contents): State<Arc<Mutex<Contents>>>, head: Parts, body: Body) -> Response {
    contents.lock().unwrap().requests.push(head.clone());
    let rate = contents.lock().unwrap().bytes_per_second;
    let Ok(body) = axum::body::to_bytes(throttle(body, rate), usize::MAX).await else {
        return error(StatusCode::BAD_REQUEST, "IncompleteBody");
    };
    let mut contents = contents.lock().unwrap();
    if let Some(text) = issue_credentials(&contents, head.uri.path()).filter(|_| !contents.denies) {
        return text.into_response();
    }
    serve_s3(&mut contents, head, body).map(|body| throttle(body, rate))
}

fn throttle(body: Body, bytes_per_second: Option<u32>) -> Body {
    let Some(rate) = bytes_per_second else { return body };
    let slowly = move |bytes: Bytes| {
        stream::iter(bytes.chunks(16 << 10).map(<[u8]>::to_vec).collect::<Vec<_>>()).then(move |chunk| async move {
            tokio::time::sleep(Duration::from_secs(chunk.len() as u64) / rate).await;
            Ok::<_, axum::Error>(chunk)
        })
    };
    Body::from_stream(body.into_data_stream().map_ok(slowly).try_flatten())
}

fn issue_credentials(contents: &Contents, path: &str) -> Option<String> {
    let fields = |token| {
        [
            ("AccessKeyId", KEY_ID),
            ("SecretAccessKey", SECRET),
            (token, ROLE_TOKEN),
            ("Expiration", "2100-01-01T00:00:00Z"),
        ]
    };
    let element = |(name, value): (&str, &str)| format!("<{name}>{value}</{name}>");
    Some(match path {
        "/latest/api/token" => "AQAE-_==".to_owned(),
        "/latest/meta-data/iam/security-credentials/" => contents.role.to_owned(),
        "/latest/meta-data/iam/security-credentials/backup" => {
            serde_json::to_string(&BTreeMap::from(fields("Token"))).unwrap()
        }
        "/sts" => ["Credentials", "AssumeRoleWithWebIdentityResult", "R"]
            .into_iter()
            .fold(fields("SessionToken").map(element).concat(), |xml, name| element((name, &xml))),
        _ => return None,
    })
}

fn serve_s3(contents: &mut Contents, Parts { method, uri, headers, .. }: Parts, body: Bytes) -> Response {
    let Query(query) = Query::<BTreeMap<String, String>>::try_from_uri(&uri).unwrap();
    let signature = headers.get(header::AUTHORIZATION).map_or("", |value| value.to_str().unwrap());
    if contents.denies || !signature.contains(&format!("Credential={KEY_ID}/")) {
        return error(StatusCode::FORBIDDEN, "AccessDenied");
    }
    let copied = headers.get("x-amz-copy-source").map(|source| source.to_str().unwrap().trim_start_matches("backups/"));
    if method == Method::PUT
        && copied.is_none()
        && !["content-md5", "x-amz-checksum-sha256"].iter().any(|name| signature.contains(name))
    {
        return error(StatusCode::BAD_REQUEST, "Content-MD5 is required");
    }
    let root = if headers[header::HOST].as_bytes().starts_with(b"backups.") { "" } else { "/backups" };
    let Some(key) = uri.path().strip_prefix(root).map(|key| key.trim_start_matches('/').to_owned()) else {
        return error(StatusCode::NOT_FOUND, "NoSuchBucket");
    };
    let respond = |body: Vec<u8>| {
        let length = [(header::CONTENT_LENGTH, body.len())];
        (length, [(header::ETAG, "\"1\""), (header::LAST_MODIFIED, "Thu, 01 Jan 2026 00:00:00 GMT")], body)
            .into_response()
    };
    match (method, query.get("partNumber")) {
        (Method::GET, _) if key.is_empty() => respond(list(contents, &query).into()),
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
        (Method::PUT, None) if copied.is_some() => {
            let Some(bytes) = copied.and_then(|source| contents.objects.get(source)).cloned() else {
                return error(StatusCode::NOT_FOUND, "NoSuchKey");
            };
            contents.store(key, bytes);
            respond("<CopyObjectResult/>".into())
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
        (Method::DELETE, _) if contents.locked.as_ref().is_some_and(|prefix| key.starts_with(prefix)) => {
            error(StatusCode::FORBIDDEN, "AccessDenied")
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
        key > parameter("continuation-token").max(parameter("start-after"))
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
