//! The layer between `object_store` and HTTP. It corrects the headers of each request, signs it, and filters listings.

use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http::Method;
use http_body_util::BodyExt;
use md5::{Digest, Md5};
use object_store::aws::{AwsAuthorizer, AwsCredentialProvider};
use object_store::client::{HttpError, HttpRequest, HttpResponse, HttpService};
use object_store::path::Path as Key;

use super::reason;
use super::transfer::{self, element, permanent};
use crate::backup::credentials;

/// A page has at most 1,000 keys of 1 KiB.
const LISTING_BYTES_MAX: usize = 16 << 20;

#[derive(Debug)]
pub(super) struct Service {
    pub client: reqwest::Client,
    pub credentials: AwsCredentialProvider,
    pub region: String,
    /// `object_store` has only the `x-amz-checksum-*` headers, which many compatible services reject.
    pub sends_md5: bool,
    pub stall: Duration,
}

#[tonic::async_trait]
impl HttpService for Service {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let is_listing = request.uri().query().is_some_and(|query| query.contains("list-type="));
        let response = transfer::send(&self.client, self.sign(request).await?, self.stall).await?;
        if !is_listing {
            return Ok(response);
        }
        let (head, body) = response.into_parts();
        let xml = transfer::read(body, LISTING_BYTES_MAX).await?;
        Ok(HttpResponse::from_parts(head, without_odd_keys(&String::from_utf8_lossy(&xml)).into()))
    }
}

impl Service {
    async fn sign(&self, request: HttpRequest) -> Result<HttpRequest, HttpError> {
        let (mut head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        if head.method == Method::PUT && self.sends_md5 {
            let digest = BASE64_STANDARD.encode(Md5::digest(&body));
            head.headers.insert("content-md5", digest.parse().expect("Base64 is a valid header"));
        }
        // `object_store` also sends these to abort an upload, but S3 defines them only for creating an object.
        if head.method == Method::DELETE {
            head.headers.remove("x-amz-server-side-encryption");
            head.headers.remove("x-amz-server-side-encryption-aws-kms-key-id");
        }
        let failed = |error| permanent(format!("cannot get the credentials of the --s3-auth role: {}", reason(&error)));
        let keys = self.credentials.get_credential().await.map_err(failed)?;
        credentials::check([&keys.key_id].into_iter().chain(&keys.token)).map_err(permanent)?;
        let mut request = HttpRequest::from_parts(head, body.into());
        AwsAuthorizer::new(&keys, "s3", &self.region).try_authorize(&mut request, None).map_err(permanent)?;
        Ok(request)
    }
}

/// Removes the entries of a listing that `object_store` cannot represent, and that are therefore not ours. It fails the whole
/// listing for `a//b`, and takes the directory marker `a/` for the object `a`.
fn without_odd_keys(xml: &str) -> String {
    let xml = retain(xml, "Contents", |entry| element(entry, "Key").is_none_or(is_plain));
    retain(&xml, "CommonPrefixes", |entry| {
        element(entry, "Prefix").is_some_and(|prefix| is_plain(prefix.strip_suffix('/').unwrap_or(prefix)))
    })
}

fn is_plain(escaped: &str) -> bool {
    let Ok(key) = quick_xml::escape::unescape(escaped) else { return false };
    // The XML parser may trim whitespace.
    !key.starts_with('/')
        && Key::parse(key.trim()).is_ok_and(|parsed| parsed.filename() == key.rsplit('/').next())
        && Key::parse(&key).is_ok()
}

fn retain(xml: &str, name: &str, keep: impl Fn(&str) -> bool) -> String {
    let (open, close) = (format!("<{name}>"), format!("</{name}>"));
    let pieces = xml.split_inclusive(&close).map(|piece| match piece.split_once(&open) {
        Some((before, entry)) if !keep(entry) => before,
        _ => piece,
    });
    pieces.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listing_loses_only_its_odd_keys() {
        let page = |keys: &[&str]| {
            let entry = |key| {
                format!("<Contents><Key>{key}</Key></Contents><CommonPrefixes><Prefix>{key}/</Prefix></CommonPrefixes>")
            };
            let entries: String = keys.iter().map(entry).collect();
            format!("<R><Prefix>a/</Prefix>{entries}<NextContinuationToken>a//b</NextContinuationToken></R>")
        };
        for odd in ["a//b", "a/", "/a", "/", "a/../b", "a/.", "a&#x1;b", "a&#0;", "a\tb", "\ta/b", "a/b ", "a&b"] {
            let plain = ["a/b", "R&amp;D/it&#39;s ü"];
            assert_eq!(without_odd_keys(&page(&[odd, plain[0], odd, plain[1], odd])), page(&plain), "{odd}");
        }
    }
}
