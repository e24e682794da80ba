//! The limit on the headers of a request, which in practice only a bearer token with many groups reaches.

use crate::status::{self, StatusError};

/// Bytes of all header names and values together, over HTTP/1.1 and HTTP/2.
pub const BYTES_MAX: usize = 64 << 10;
/// What to do about headers beyond any server's limit.
pub const REMEDY: &str = "if the bearer token is this large, have the identity provider include only the groups that \
                          this cluster uses, and sign in again";

/// Rejects headers of this size if they exceed [`BYTES_MAX`].
pub fn check(bytes: usize) -> Result<(), StatusError> {
    if bytes <= BYTES_MAX {
        return Ok(());
    }
    let message = format!("the request headers have {bytes} bytes, and the limit is {} KiB; {REMEDY}", BYTES_MAX >> 10);
    Err(status::failure(431, "RequestEntityTooLarge", message))
}
