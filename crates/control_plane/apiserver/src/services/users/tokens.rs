//! Creates, lists and revokes the tokens in the store.

use api::field::{Error, Path};
use api::status::{self, StatusError, Subject};
use api::time::{Instant, to_time};
use apiserver_core::auth::revocation::TOKEN;
use apiserver_core::auth::{Attributes, Deed, MASTERS, MONITORING, UserToken, block};
use apiserver_core::model::context::RequestContext;
use apiserver_core::storage::records::{Record, Transaction};
use proto::raftsman_v1 as pb;
use rand::RngExt;

use super::BATCH;
use crate::registry::Registry;

const RESOURCE: Subject<'static> = Subject { group: "raftsman.io", resource: "usertokens" };
const NAME_MAX: usize = 128;
const GROUPS_MAX: usize = 32;
const LIFETIME_MAX: i64 = 100 * 365 * 86_400;
/// Valid tokens per cluster.
const TOKENS_MAX: usize = 10_000;
/// An expired token stays listed for this many seconds, which explains why it has stopped working.
const KEEP_EXPIRED: i64 = 7 * 86_400;
/// 32 characters that are hard to confuse.
const ALPHABET: &[u8] = b"abcdefghijkmnpqrstuvwxyz23456789";
/// 160 bits.
const SECRET_LENGTH: usize = 32;

/// Stores a new token, and removes some that expired long ago.
///
/// # Errors
/// 403, 422, and the store's.
pub(crate) async fn create_token(
    registry: &Registry,
    ctx: &RequestContext,
    request: pb::CreateUserTokenRequest,
    dry_run: bool,
) -> Result<pb::CreateUserTokenResponse, StatusError> {
    let errors = validate(&request);
    if !errors.is_empty() {
        return Err(status::invalid_kind(
            RESOURCE.group,
            "UserToken",
            api::meta::cut(&request.user, NAME_MAX),
            &errors,
        ));
    }
    apiserver_core::auth::audit::name(&request.user);
    require_impersonation(registry, ctx, &request)?;
    let stored = registry.records().list::<UserToken>(UserToken::PREFIX).await?;
    if stored.iter().filter(|record| record.value.is_valid(ctx.now)).count() >= TOKENS_MAX {
        let cause =
            format!("the cluster has {TOKENS_MAX} tokens, which is the limit; revoke some with `raftsman user revoke`");
        return Err(status::forbidden(RESOURCE, &request.user, &cause));
    }
    if let Some(denial) = block::denial(&registry.caches, &request.user) {
        return Err(status::forbidden(RESOURCE, &request.user, &denial));
    }
    if dry_run {
        return Ok(pb::CreateUserTokenResponse::default());
    }
    let (secret, token) = generate(request, ctx, &mut rand::rng());
    apiserver_core::auth::audit::annotate("raftsman.io/token-id", &token.id);
    apiserver_core::auth::audit::issued(&format!("{TOKEN}{}", token.id));
    // Bounds the records of revoked and expired tokens.
    let keep = if stored.len() < 2 * TOKENS_MAX { KEEP_EXPIRED } else { 0 };
    let is_old = |record: &&Record<UserToken>| record.value.expires.is_some_and(|at| at + keep < token.created);
    let transaction = Transaction::default().put(&UserToken::key(&UserToken::hash(&secret)), &token);
    let transaction = stored.iter().filter(is_old).take(BATCH).fold(transaction, |all, old| all.delete(&old.key));
    registry.records().commit(transaction).await?;
    Ok(pb::CreateUserTokenResponse { token: Some(message(token)), secret })
}

/// The tokens that have not been revoked.
///
/// # Errors
/// The store's.
pub(crate) async fn list_tokens(
    registry: &Registry,
    request: &pb::ListUserTokensRequest,
) -> Result<Vec<pb::UserToken>, StatusError> {
    let mut found = unrevoked(registry).await?;
    found.retain(|record| request.user.is_empty() || record.value.user == request.user);
    found.retain(|record| request.sha256.is_empty() || record.key == UserToken::key(&request.sha256));
    Ok(found.into_iter().map(|record| message(record.value)).collect())
}

/// Returns the tokens that it has revoked.
///
/// # Errors
/// 422 without a user. After an error of the store some tokens may be revoked; repeating the call revokes the rest.
pub(crate) async fn revoke_tokens(
    registry: &Registry,
    request: &pb::RevokeUserTokensRequest,
) -> Result<Vec<pb::UserToken>, StatusError> {
    if request.user.is_empty() {
        return Err(status::invalid_kind(RESOURCE.group, "UserToken", "", &[Error::required(&Path::new("user"), "")]));
    }
    apiserver_core::auth::audit::name(&request.user);
    let mut found = unrevoked(registry).await?;
    found
        .retain(|Record { value, .. }| value.user == request.user && (request.id.is_empty() || value.id == request.id));
    apiserver_core::auth::audit::revoked(found.iter().map(|record| format!("{TOKEN}{}", record.value.id)));
    for batch in found.chunks(BATCH) {
        let revoke = |all: Transaction, Record { key, value, .. }: &Record<UserToken>| {
            // The expiry lets `create_token` remove the record later. Until then `user block` still knows the name.
            let expires = if value.files.is_empty() { Some(registry.now().timestamp()) } else { value.expires };
            all.put(key, &UserToken { revoked: true, expires, ..value.clone() })
        };
        registry.records().commit(batch.iter().fold(Transaction::default(), revoke)).await?;
    }
    Ok(found.into_iter().map(|record| message(record.value)).collect())
}

async fn unrevoked(registry: &Registry) -> Result<Vec<Record<UserToken>>, StatusError> {
    let mut found = registry.records().list::<UserToken>(UserToken::PREFIX).await?;
    found.retain(|record| !record.value.revoked);
    found.sort_by(|a, b| {
        (&a.value.user, a.value.created, a.revision).cmp(&(&b.value.user, b.value.created, b.revision))
    });
    Ok(found)
}

fn validate(request: &pb::CreateUserTokenRequest) -> Vec<Error> {
    let mut errors = Vec::new();
    errors.extend(validate_name(&request.user, &Path::new("user")));
    let at = Path::new("groups");
    if request.groups.len() > GROUPS_MAX {
        errors.push(Error::too_many(&at, request.groups.len(), GROUPS_MAX));
    }
    for (index, group) in request.groups.iter().enumerate().take(GROUPS_MAX) {
        if group != MASTERS && group != MONITORING {
            errors.extend(validate_name(group, &at.index(index)));
        }
    }
    if !(0..=LIFETIME_MAX).contains(&request.lifetime_seconds) {
        let detail = "must be between 0 and 100 years";
        errors.push(Error::invalid(&Path::new("lifetime_seconds"), request.lifetime_seconds, detail));
    }
    errors
}

fn validate_name(name: &str, at: &Path<'_>) -> Option<Error> {
    let is_allowed = |character: char| character.is_ascii_alphanumeric() || "._-@+".contains(character);
    if name.is_empty() {
        Some(Error::required(at, ""))
    } else if name.len() > NAME_MAX {
        Some(Error::too_long(at, NAME_MAX))
    } else if name.starts_with("system:") {
        Some(Error::invalid(at, name, "the prefix \"system:\" is reserved"))
    } else if !name.starts_with(|first: char| first.is_ascii_alphanumeric()) || !name.chars().all(is_allowed) {
        let detail = "must start with a letter or digit, and contain only letters, digits, '.', '_', '-', '@' and '+'";
        Some(Error::invalid(at, name, detail))
    } else {
        None
    }
}

/// The creator of a token can act as its user, so `create` alone would be a way to become an admin.
fn require_impersonation(
    registry: &Registry,
    ctx: &RequestContext,
    request: &pb::CreateUserTokenRequest,
) -> Result<(), StatusError> {
    let groups = request.groups.iter().map(|group| ("groups", group));
    for (resource, name) in std::iter::once(("users", &request.user)).chain(groups) {
        let deed = Deed { verb: "impersonate", resource, namespace: Some(""), name: Some(name), ..Deed::default() };
        registry.authorizer.authorize(&ctx.identity, &Attributes::Resource(deed))?;
    }
    Ok(())
}

/// The bearer token, and its record.
fn generate(
    request: pb::CreateUserTokenRequest,
    ctx: &RequestContext,
    random: &mut impl rand::Rng,
) -> (String, UserToken) {
    let mut text = |length| -> String {
        (0..length).map(|_| char::from(ALPHABET[random.random_range(0..ALPHABET.len())])).collect()
    };
    let id = text(UserToken::ID_LENGTH);
    let secret = format!("{}{id}.{}", UserToken::SECRET_PREFIX, text(SECRET_LENGTH));
    let (created, mut groups) = (ctx.now.timestamp(), request.groups);
    groups.sort();
    groups.dedup();
    let token = UserToken {
        format: UserToken::FORMAT,
        id,
        user: request.user,
        groups,
        created,
        created_by: block::responsible(&ctx.identity).to_owned(),
        expires: (request.lifetime_seconds > 0).then_some(created + request.lifetime_seconds),
        ..UserToken::default()
    };
    (secret, token)
}

fn message(token: UserToken) -> pb::UserToken {
    let time = |seconds| Instant::from_timestamp(seconds, 0).map(to_time);
    pb::UserToken {
        id: token.id,
        user: token.user,
        groups: token.groups,
        created: time(token.created),
        expires: token.expires.and_then(time),
        created_by: token.created_by,
        from_file: !token.files.is_empty(),
    }
}
