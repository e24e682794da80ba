//! Creating, listing, revoking and checking join tokens.

use api::field::quote;
use api::names;
use api::status::{self, StatusError};
use apiserver_core::auth::{Attributes, Deed, block};
use apiserver_core::model::context::RequestContext;
use apiserver_core::storage::records::{Transaction, Update};
use chrono::DateTime;
use pki::join_token::{Kind, Token};
use pki::seal::random;
use proto::core_v1::Taint;
use proto::raftsman_v1::{self as wire, CreateJoinTokenRequest, CreateJoinTokenResponse};
use sha2::{Digest, Sha256};

use super::record::{FORMAT, JoinToken, PREFIX, Reservation};
use super::{Joins, conflict, nodes, taint};

const TOKENS_MAX: usize = 10_000;
const LABELS_MAX: usize = 64;
const TAINTS_MAX: usize = 32;
const DESCRIPTION_MAX: usize = 256;
const TTL_MAX: i64 = 3650 * 86_400;
/// Seconds for which an expired token is kept, so that its holder is told that it has expired.
const KEEP_EXPIRED: i64 = 7 * 86_400;
/// How many of those one creation deletes.
const PRUNE_MAX: usize = 50;

impl Joins {
    pub(crate) async fn create_token(
        &self,
        ctx: &RequestContext,
        request: CreateJoinTokenRequest,
    ) -> Result<CreateJoinTokenResponse, StatusError> {
        let (asked, now) = (request.token.unwrap_or_default(), ctx.now.timestamp());
        let kind = validate(&asked, request.ttl_seconds)?;
        if kind == Kind::Server {
            // Its holder receives the cluster key, and with it every permission.
            let (group, resource, none) = ("raftsman.io", "jointokens", Some(""));
            let deed = Deed { verb: "escalate", group, resource, subresource: "", namespace: none, name: none };
            self.registry.authorizer.authorize(&ctx.identity, &Attributes::Resource(deed))?;
        }
        let token = Token::new(kind, random(), random(), self.keyring()?.pin());
        apiserver_core::auth::audit::name(&token.id);
        let record = JoinToken {
            format: FORMAT,
            id: token.id.clone(),
            kind,
            hash: hash(&token.credential()),
            pin: hex::encode(token.pin),
            description: asked.description,
            creator: block::responsible(&ctx.identity).to_owned(),
            created: now,
            expires: (request.ttl_seconds > 0).then_some(now + request.ttl_seconds),
            max_uses: (asked.max_uses > 0).then_some(asked.max_uses),
            uses: 0,
            last_used: 0,
            node_name: Some(asked.node_name).filter(|name| !name.is_empty()),
            labels: asked.labels,
            taints: asked.taints,
            reservations: Vec::new(),
        };
        let records = self.registry.records();
        let stored = records.list::<JoinToken>(PREFIX).await?;
        let outdated = || stored.iter().filter(|old| old.value.is_expired(now - KEEP_EXPIRED)).take(PRUNE_MAX);
        if stored.len() - outdated().count() >= TOKENS_MAX {
            return Err(conflict(format!("the cluster has {TOKENS_MAX} join tokens, the maximum; revoke some")));
        }
        let create = Transaction::default().require(&key(&token.id), 0).put(&key(&token.id), &record);
        let transaction = outdated().fold(create, |transaction, old| transaction.delete(&old.key));
        records.commit(transaction).await?.ok_or_else(|| conflict("the random token ID is taken; try again"))?;
        Ok(CreateJoinTokenResponse { text: token.to_text(), token: Some(shown(record, now, true)) })
    }

    pub(crate) async fn list_tokens(&self, ctx: &RequestContext) -> Result<Vec<wire::JoinToken>, StatusError> {
        let stored = self.registry.records().list::<JoinToken>(PREFIX).await?;
        let chain = self.certificates.keyring().map(|keyring| keyring.api.serving().1).unwrap_or_default();
        let pins: Vec<String> = pki::Info::all_from_pem(&chain).iter().map(|ca| hex::encode(ca.pin)).collect();
        let is_pinned = |token: &JoinToken| pins.contains(&token.pin);
        let mut tokens: Vec<JoinToken> = stored.into_iter().map(|record| record.value).collect();
        tokens.sort_by_key(|token| token.created);
        let show = |token| {
            let is_pinned = is_pinned(&token);
            shown(token, ctx.now.timestamp(), is_pinned)
        };
        Ok(tokens.into_iter().map(show).collect())
    }

    pub(crate) async fn revoke_token(&self, id: &str) -> Result<(), StatusError> {
        if Kind::of_id(id).is_none() {
            // It may be a secret, so it is not repeated.
            return Err(status::bad_request("invalid join token ID: expected one such as agent-3f9c01ab"));
        }
        apiserver_core::auth::audit::name(id);
        let missing = || status::failure(404, "NotFound", format!("join token {id} not found"));
        let delete = |old: Option<serde_json::Value>| old.map(|_| (Update::Delete, ())).ok_or_else(missing);
        self.registry.records().update(&key(id), delete).await
    }

    /// The token that `credential` proves, unless it has expired. It may be used up.
    pub(super) async fn authenticate(&self, credential: &str, kind: Kind) -> Result<JoinToken, StatusError> {
        let id = credential.split_once('.').map(|(id, _)| id).filter(|id| Kind::of_id(id).is_some());
        let id = id.ok_or_else(|| unauthorized("the join token is malformed".to_owned()))?;
        apiserver_core::auth::audit::annotate("raftsman.io/join-token", id);
        let stored = self.registry.records().get::<JoinToken>(&key(id)).await?.map(|record| record.value);
        let token = stored.filter(|token| token.hash == hash(credential)).ok_or_else(|| unknown(id))?;
        if block::denial(&self.registry.caches, &token.creator).is_some() {
            let message = format!("join token {id} is suspended, because its creator is blocked; {}", renew(kind));
            return Err(unauthorized(message).caused_by(status::USER_BLOCKED));
        }
        if token.kind != kind {
            let message = format!("join token {id} is for {}s and cannot join {kind}s; {}", token.kind, renew(kind));
            return Err(status::failure(403, "Forbidden", message));
        }
        if token.is_expired(self.registry.now().timestamp()) {
            let at = token.expires.and_then(|at| DateTime::from_timestamp(at, 0)).map(api::time::rfc3339);
            return Err(unauthorized(format!(
                "join token {id} expired at {}; {}",
                at.unwrap_or_default(),
                renew(kind)
            )));
        }
        Ok(token)
    }

    /// Takes a use of the token, or updates the one that the holder has.
    pub(super) async fn reserve(&self, id: &str, reservation: Reservation) -> Result<(), StatusError> {
        let reserve = |token: &mut JoinToken| {
            token.last_used = self.registry.now().timestamp();
            if token.reserve(reservation.clone()) { Ok(true) } else { Err(used_up(token)) }
        };
        self.change(id, reserve).await
    }

    pub(super) async fn settle(&self, id: &str, holder: &str) -> Result<(), StatusError> {
        self.change(id, |token| Ok(token.settle(holder))).await
    }

    /// Gives a use back after a join has certainly failed. If this fails too, the holder can still use it.
    pub(super) async fn release(&self, id: &str, holder: &str) {
        if let Err(error) = self.change(id, |token| Ok(token.release(holder))).await {
            tracing::warn!(%error, token = id, "cannot release a use of a join token");
        }
    }

    /// `change` returns whether it has changed the token.
    async fn change(
        &self,
        id: &str,
        change: impl Fn(&mut JoinToken) -> Result<bool, StatusError>,
    ) -> Result<(), StatusError> {
        let _turn = self.token_writes.lock().await;
        let decide = |stored: Option<JoinToken>| {
            let mut token = stored.ok_or_else(|| unknown(id))?;
            Ok((if change(&mut token)? { Update::Put(token) } else { Update::Keep }, ()))
        };
        self.registry.records().update(&key(id), decide).await
    }
}

fn key(id: &str) -> String {
    format!("{PREFIX}{id}")
}

pub(super) fn hash(secret: &str) -> String {
    hex::encode(Sha256::digest(secret))
}

fn renew(kind: Kind) -> &'static str {
    match kind {
        Kind::Agent => "create a new one with `raftsman join-token create`",
        Kind::Server => "create a new one with `raftsman join-token create --type server`",
    }
}

fn unauthorized(message: String) -> StatusError {
    status::failure(401, "Unauthorized", message)
}

/// The same for a wrong ID and a wrong secret.
fn unknown(id: &str) -> StatusError {
    unauthorized(format!(
        "join token {id} is invalid: it is mistyped, was revoked, or has expired; compare it with the original, or {}",
        renew(Kind::of_id(id).unwrap_or(Kind::Agent))
    ))
}

pub(super) fn used_up(token: &JoinToken) -> StatusError {
    let (id, max) = (&token.id, token.max_uses.unwrap_or_default());
    unauthorized(format!("join token {id} was already used ({} of {max} uses); {}", token.uses, renew(token.kind)))
}

fn validate(token: &wire::JoinToken, ttl_seconds: i64) -> Result<Kind, StatusError> {
    let invalid = |message: String| Err(status::bad_request(message));
    let Some(kind) = Kind::parse(&token.r#type) else {
        return invalid(format!("invalid token type {}: expected agent or server", quote(&token.r#type)));
    };
    if !(0..=TTL_MAX).contains(&ttl_seconds) {
        return invalid(format!(
            "invalid TTL of {ttl_seconds} seconds: expected at most 3650 days, or 0 for no expiry"
        ));
    }
    if token.description.len() > DESCRIPTION_MAX || token.description.contains(char::is_control) {
        return invalid(format!("the description must be one line of at most {DESCRIPTION_MAX} bytes"));
    }
    if kind == Kind::Server && !(token.node_name.is_empty() && token.labels.is_empty() && token.taints.is_empty()) {
        return invalid("a server token cannot have a node name, labels or taints".to_owned());
    }
    if token.labels.len() > LABELS_MAX || token.taints.len() > TAINTS_MAX {
        return invalid(format!("a token may have at most {LABELS_MAX} labels and {TAINTS_MAX} taints"));
    }
    if !token.node_name.is_empty() {
        nodes::validate_name(&token.node_name)?;
    }
    for (key, value) in &token.labels {
        let reserved = nodes::OWN_LABELS.contains(&key.as_str()).then(|| "each node sets it for itself".to_owned());
        if let Some(problem) = names::label_key(key).into_iter().chain(names::label_value(value)).chain(reserved).next()
        {
            return invalid(format!("invalid label {}: {problem}", quote(&format!("{key}={value}"))));
        }
    }
    let mut taints: Vec<Taint> = Vec::new();
    for text in &token.taints {
        match taint::parse(text) {
            Err(problem) => return invalid(format!("invalid taint {}: {problem}", quote(text))),
            Ok(new) if taints.iter().any(|old| taint::collide(old, &new)) => {
                return invalid(format!("invalid taint {}: another one has the same key and effect", quote(text)));
            }
            Ok(new) => taints.push(new),
        }
    }
    Ok(kind)
}

/// `is_pinned`: the servers still present the CA that the token pins.
fn shown(token: JoinToken, now: i64, is_pinned: bool) -> wire::JoinToken {
    let state = match () {
        () if token.is_expired(now) => "expired",
        () if token.is_used_up() => "used",
        () if !is_pinned => "stale",
        () => "valid",
    };
    wire::JoinToken {
        id: token.id,
        r#type: token.kind.to_string(),
        description: token.description,
        created: token.created,
        expires: token.expires.unwrap_or_default(),
        max_uses: token.max_uses.unwrap_or_default(),
        uses: token.uses,
        node_name: token.node_name.unwrap_or_default(),
        labels: token.labels,
        taints: token.taints,
        state: state.to_owned(),
        creator: token.creator,
    }
}
