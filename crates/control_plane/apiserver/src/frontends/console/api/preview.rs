//! `GET /ui/api/files` lists the files of a task's result, and `GET /ui/api/preview` returns one that is safe to show.
//!
//! The type follows from the content, never from the name. HTML and SVG are text like any other.

use api::quantity::Quantity;
use api::status::{self, StatusError};
use api::text;
use apiserver_core::auth::audit;
use axum::response::{IntoResponse, Response};
use bundle::listing::Listing;
use http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};

use super::call::Call;
use super::contract::responses;
use super::results::{self, Downloads};
use crate::services::tasks::parameters::Bundle;

const TEXT_BYTES_MAX: u64 = 1 << 20;
const IMAGE_BYTES_MAX: u64 = 8 << 20;
/// A small file can decode to an image that exhausts the browser's memory.
const PIXELS_MAX: u64 = 32_000_000;
const PNG: &[u8] = b"\x89PNG\r\n\x1a\n";
const JPEG: &[u8] = b"\xff\xd8\xff";

responses!(
    /// `GET /ui/api/files?ns=&name=&uid=&result=`. `GET /ui/api/preview` with the same parameters and `from=POSITION` returns
    /// one of these files as `text/plain`, `image/png` or `image/jpeg`, or the status 422 with the reason why not.
    pub(super) struct ResultFiles {
        /// The regular files, at most 200.
        files: Vec<ResultFile>,
        /// The result may have more.
        truncated: bool,
    }

    struct ResultFile {
        path: String,
        bytes: u64,
    }
);

#[derive(Debug, PartialEq, thiserror::Error)]
enum Refusal {
    #[error(
        "is too large to preview: the limit is {} for text and {} for an image",
        limit(TEXT_BYTES_MAX),
        limit(IMAGE_BYTES_MAX)
    )]
    TooLarge,
    #[error("is too large to preview: it has {width} by {height} pixels, and the limit is {} megapixels", PIXELS_MAX / 1_000_000)]
    TooManyPixels { width: u32, height: u32 },
    #[error("cannot be previewed: it is not UTF-8 text, or a valid PNG or JPEG image")]
    Unsupported,
}

fn limit(bytes: u64) -> Quantity {
    Quantity::bytes(bytes.cast_signed())
}

pub(super) async fn list(call: Call, downloads: &Downloads) -> Result<ResultFiles, StatusError> {
    let _running = results::begin(&call, downloads).await?;
    let mut archive = Bundle::open(&call.sources.files, &call.ctx, &call.params.namespace, &call.params.result).await?;
    let Listing { files, is_truncated } = archive.list().await?;
    let files = files.into_iter().map(|file| ResultFile { bytes: file.bytes(), path: file.path }).collect();
    Ok(ResultFiles { files, truncated: is_truncated })
}

pub(super) async fn serve(call: Call, downloads: &Downloads) -> Result<Response, StatusError> {
    let _running = results::begin(&call, downloads).await?;
    let mut archive = Bundle::open(&call.sources.files, &call.ctx, &call.params.namespace, &call.params.result).await?;
    let file = archive.list().await?.files.into_iter().nth(call.params.from);
    let file = file.ok_or_else(|| status::failure(404, "NotFound", "the result has no such file".to_owned()))?;
    let path = text::line(&file.path, 200);
    audit::annotate("raftsman.io/file", &path);
    let refuse = |why| status::failure(422, "Invalid", format!("{path} {why}; download the result instead"));
    if file.bytes() > IMAGE_BYTES_MAX {
        return Err(refuse(Refusal::TooLarge));
    }
    let content = archive.content(&file).await?;
    let media_type = media_type(&content).map_err(refuse)?;
    Ok(([(CONTENT_TYPE, media_type), (CONTENT_DISPOSITION, "attachment")], content).into_response())
}

fn media_type(content: &[u8]) -> Result<&'static str, Refusal> {
    let (media_type, size) = if content.starts_with(PNG) {
        ("image/png", png_size(content))
    } else if content.starts_with(JPEG) {
        ("image/jpeg", jpeg_size(content))
    } else if content.contains(&0) || str::from_utf8(content).is_err() {
        return Err(Refusal::Unsupported);
    } else if content.len() as u64 > TEXT_BYTES_MAX {
        return Err(Refusal::TooLarge);
    } else {
        return Ok("text/plain; charset=utf-8");
    };
    let (width, height) = size.ok_or(Refusal::Unsupported)?;
    if u64::from(width) * u64::from(height) > PIXELS_MAX {
        return Err(Refusal::TooManyPixels { width, height });
    }
    Ok(media_type)
}

/// A big-endian number.
fn number(content: &[u8], at: usize, bytes: usize) -> Option<u32> {
    Some(content.get(at..at + bytes)?.iter().fold(0, |number, byte| number << 8 | u32::from(*byte)))
}

fn png_size(content: &[u8]) -> Option<(u32, u32)> {
    content.get(12..16).filter(|chunk| chunk == b"IHDR")?;
    number(content, 16, 4).zip(number(content, 20, 4))
}

/// Follows the segments to the first frame header.
fn jpeg_size(content: &[u8]) -> Option<(u32, u32)> {
    let mut at = 2;
    loop {
        match *content.get(at..at + 2)? {
            [0xff, 0xff] => at += 1,
            [0xff, 0xc0..=0xc3 | 0xc5..=0xc7 | 0xc9..=0xcb | 0xcd..=0xcf] => {
                return number(content, at + 7, 2).zip(number(content, at + 5, 2));
            }
            // Tables, application data and comments.
            [0xff, 0xc4 | 0xcc | 0xdb | 0xdd | 0xe0..=0xef | 0xfe] => at += 2 + number(content, at + 2, 2)? as usize,
            _ => return None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn png(width: u32, height: u32) -> Vec<u8> {
        [PNG, b"\0\0\0\rIHDR", &width.to_be_bytes(), &height.to_be_bytes()].concat()
    }

    fn jpeg(width: u16, height: u16) -> Vec<u8> {
        [&b"\xff\xd8\xff\xe0\0\x04ab\xff\xc2\0\x11\x08"[..], &height.to_be_bytes(), &width.to_be_bytes()].concat()
    }

    #[test]
    fn the_content_decides_the_type() {
        assert_eq!([media_type(&png(4, 3)), media_type(&jpeg(4, 3))], [Ok("image/png"), Ok("image/jpeg")]);
        assert_eq!(media_type(b"<svg onload='alert(1)'/>"), Ok("text/plain; charset=utf-8"));
        for content in [&b"a\0b"[..], b"\xe9", PNG, &jpeg(4, 3)[..12]] {
            assert_eq!(media_type(content), Err(Refusal::Unsupported));
        }
    }

    #[test]
    fn large_text_and_images_with_many_pixels_are_refused() {
        assert_eq!(media_type(&vec![b'a'; TEXT_BYTES_MAX as usize + 1]), Err(Refusal::TooLarge));
        assert_eq!(media_type(&png(u32::MAX, 2)), Err(Refusal::TooManyPixels { width: u32::MAX, height: 2 }));
        assert_eq!(media_type(&jpeg(9000, 4000)), Err(Refusal::TooManyPixels { width: 9000, height: 4000 }));
    }
}
