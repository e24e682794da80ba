//! Serves the console's embedded files.

use std::io::Read;
use std::sync::{Arc, OnceLock};

use api::browser::is_console_file;
use api::status;
use axum::Router;
use axum::extract::State;
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::get;
use bytes::Bytes;
use flate2::read::GzDecoder;
use http::header::{ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_TYPE, ETAG, IF_NONE_MATCH, VARY};
use http::{HeaderMap, HeaderName, StatusCode, Uri};

use crate::frontends::rest_status::error_response;

const INDEX: &str = "index.html";

/// The console's files, as the crate `console` embeds them. The default has none.
#[derive(Clone, Copy, Default)]
pub struct Assets {
    /// A hash of all files.
    pub build: &'static str,
    /// Each file's path under `/ui/`, and its gzipped content.
    pub files: &'static [(&'static str, &'static [u8])],
}

impl std::fmt::Debug for Assets {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Assets({})", self.build)
    }
}

struct Files {
    assets: Assets,
    /// The uncompressed form of each file, made when a client first needs it.
    plain: Vec<OnceLock<Bytes>>,
}

pub(super) fn router(assets: Assets) -> Router {
    let files = Arc::new(Files { assets, plain: vec![OnceLock::new(); assets.files.len()] });
    Router::new()
        .route("/ui", get(async || Redirect::temporary("/ui/")))
        .route("/ui/", get(serve))
        .route("/ui/{*path}", get(serve))
        .with_state(files)
}

async fn serve(State(files): State<Arc<Files>>, uri: Uri, headers: HeaderMap) -> Response {
    let Some(index) = find(&files.assets, uri.path()) else { return error_response(&status::no_such_resource()) };
    let (name, gzipped) = files.assets.files[index];
    let is_gzip = items(&headers, ACCEPT_ENCODING).any(accepts_gzip);
    let etag = format!("\"{}{}\"", files.assets.build, if is_gzip { "-gzip" } else { "" });
    // File names are the same in every build, so the browser must revalidate.
    let caching = [(ETAG, etag.as_str()), (CACHE_CONTROL, "no-cache"), (VARY, "Accept-Encoding")];
    if items(&headers, IF_NONE_MATCH).any(|known| known == "*" || known.trim_start_matches("W/") == etag) {
        return (StatusCode::NOT_MODIFIED, caching).into_response();
    }
    let content_type = [(CONTENT_TYPE, media_type(name))];
    if is_gzip {
        return (caching, content_type, [(CONTENT_ENCODING, "gzip")], gzipped).into_response();
    }
    (caching, content_type, files.plain[index].get_or_init(|| decompress(gzipped)).clone()).into_response()
}

/// The file for a path. The application has its own routes, such as `/ui/jobs/default/a.b`, and they all get `index.html`.
fn find(assets: &Assets, path: &str) -> Option<usize> {
    let name = path.strip_prefix("/ui/").filter(|_| is_console_file(path))?;
    let position = |wanted: &str| assets.files.iter().position(|(name, _)| *name == wanted);
    let is_file_name = name.starts_with("assets/") || (name.contains('.') && !name.contains('/'));
    position(name).or_else(|| position(INDEX).filter(|_| !is_file_name))
}

/// The items of a comma-separated header.
fn items(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    headers
        .get_all(name)
        .into_iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|it| it.split(','))
        .map(str::trim)
}

fn accepts_gzip(coding: &str) -> bool {
    let (name, weight) = coding.split_once(';').unwrap_or((coding, ""));
    let is_refused = weight.trim().strip_prefix("q=").is_some_and(|weight| weight.parse::<f32>() == Ok(0.0));
    name.trim().eq_ignore_ascii_case("gzip") && !is_refused
}

fn media_type(name: &str) -> &'static str {
    match name.rsplit('.').next().unwrap_or_default() {
        "html" => "text/html; charset=utf-8",
        "js" => "text/javascript; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "txt" => "text/plain; charset=utf-8",
        "json" => "application/json",
        "svg" => "image/svg+xml",
        "png" => "image/png",
        "ico" => "image/x-icon",
        "woff2" => "font/woff2",
        _ => "application/octet-stream",
    }
}

fn decompress(gzipped: &[u8]) -> Bytes {
    let mut plain = Vec::new();
    GzDecoder::new(gzipped).read_to_end(&mut plain).expect("the build compressed this file");
    plain.into()
}
