//! Users' tokens, and the report on where tenants are not separated.

use std::sync::Arc;

use crate::auth::Authenticator;
use crate::registry::Registry;

/// Keeps the store in step with this server's tokens file. Never returns.
pub(crate) async fn share_tokens_file(_registry: Arc<Registry>, _authenticator: Arc<Authenticator>) {
    // SKELETON
    std::future::pending().await
}
