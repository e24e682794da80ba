//! Users' tokens, and the report on where tenants are not separated.

mod shared_file;
mod tenancy;
mod tokens;

pub(crate) use shared_file::share_tokens_file;
pub(crate) use tenancy::tenancy_warnings;
pub(crate) use tokens::{create_token, list_tokens, revoke_tokens};

/// Keys per Txn. etcd allows 128 operations.
const BATCH: usize = 50;
