//! Tokens of service accounts.

use api::field::{Error, Path};
use api::status::{self, Subject};
use api::time::to_time;
use apiserver_core::auth::{Account, Claims, ISSUER, Named, Permit, audit, block, revocation, service_account};
use apiserver_core::model::context::RequestContext;
use apiserver_core::model::resource::{self, Target};
use chrono::TimeDelta;
use proto::authentication_v1 as authn;
use proto::core_v1::Pod;
use proto::meta_v1::ObjectMeta;

use super::{Freshness, Registry, StatusError, restriction};

/// A token's life where the request names none, in seconds.
const DEFAULT_LIFE: i64 = 3600;
/// Bounds of the life that a request may name, in seconds: Kubernetes' own.
const LIFE: std::ops::RangeInclusive<i64> = 600..=1 << 32;
/// No token lives longer than a day, whatever was asked for.
const LIFE_MAX: i64 = 86_400;

/// Group and kind of what is asked.
const GROUP: &str = "authentication.k8s.io";
const KIND: &str = "TokenRequest";

/// The warning for a token that expires earlier than requested.
pub(crate) fn token_warning(request: &authn::TokenRequest, response: &authn::TokenRequest) -> Option<String> {
    let life = |request: &authn::TokenRequest| request.spec.as_ref()?.expiration_seconds;
    let (asked, given) = (life(request)?, life(response)?);
    (given < asked).then(|| format!("requested expiration of {asked} seconds shortened to {given} seconds"))
}

impl Registry {
    /// `serviceaccounts/token`: a token for the account.
    ///
    /// # Errors
    /// 403, 404 for no such account or no such object to bind the token to, 409 for another uid, 422 for a life out of bounds.
    pub async fn create_token(
        &self,
        ctx: &RequestContext,
        permit: Permit<'_>,
        request: &authn::TokenRequest,
    ) -> Result<authn::TokenRequest, StatusError> {
        let Target { namespace, name, .. } = permit.target();
        let about = request.metadata.clone().unwrap_or_default();
        require_named(&about, namespace, name)?;
        let account = self.get(ctx, permit, Freshness::Consistent).await?;
        require_uid(&about, name, &account.uid())?;
        let spec = request.spec.clone().unwrap_or_default();
        let pod =
            |name: &str| self.cached(Target { resource: apiserver_core::model::resource::pods(), namespace, name });
        restriction::require_bound(&ctx.identity, permit.target(), spec.bound_object_ref.as_ref(), pod)?;
        let life = life(spec.expiration_seconds)?;
        let audiences = if spec.audiences.is_empty() { vec![ISSUER.to_string()] } else { spec.audiences.clone() };
        let ends = ctx.now + TimeDelta::seconds(life);
        let claims = Claims {
            iss: self.keys.issuer.current().to_owned(),
            sub: service_account::user_name(namespace, name),
            aud: audiences.clone(),
            exp: ends.timestamp(),
            iat: ctx.now.timestamp(),
            jti: uuid::Uuid::new_v4().to_string(),
            account: self.bound(namespace, Named { name: name.to_string(), uid: account.uid() }, &spec)?,
            requested_by: block::holder(&ctx.identity.authenticated_as().proof).map(str::to_owned),
        };
        let token = self.keys.sign(&claims)?;
        audit::issued(&revocation::jwt_id(&token, &claims.jti));
        let metadata = ObjectMeta {
            namespace: namespace.to_string(),
            name: name.to_string(),
            uid: account.uid(),
            creation_timestamp: Some(to_time(ctx.now)),
            ..about
        };
        Ok(authn::TokenRequest {
            metadata: Some(metadata),
            spec: Some(authn::TokenRequestSpec { audiences, expiration_seconds: Some(life), ..spec }),
            status: Some(authn::TokenRequestStatus { token, expiration_timestamp: Some(to_time(ends)) }),
        })
    }

    /// The account, with the object that its token is bound to.
    fn bound(&self, namespace: &str, account: Named, spec: &authn::TokenRequestSpec) -> Result<Account, StatusError> {
        let namespace = namespace.to_string();
        let mut claims = Account { namespace, serviceaccount: account, pod: None, secret: None, node: None };
        let Some(asked) = &spec.bound_object_ref else { return Ok(claims) };
        let is_core = !asked.api_version.contains('/');
        let (plural, namespace) = match asked.kind.as_str() {
            "Pod" if is_core => ("pods", claims.namespace.as_str()),
            "Secret" if is_core => ("secrets", claims.namespace.as_str()),
            "Node" if is_core => ("nodes", ""),
            kind => {
                let (slash, version) = (if is_core { "/" } else { "" }, &asked.api_version);
                let why = format!("cannot bind token to object of type {slash}{version}, Kind={kind}");
                return Err(status::bad_request(why));
            }
        };
        let resource = resource::find("", "v1", plural).expect("each of them is served");
        let found = self.cached(Target { resource, namespace, name: &asked.name });
        let found = found.ok_or_else(|| status::not_found(resource.info, &asked.name))?;
        let named = Some(Named { name: asked.name.clone(), uid: found.uid() });
        match found.decode().downcast_ref::<Pod>() {
            Some(pod)
                if pod.spec.as_ref().map_or("", |spec| &spec.service_account_name) != claims.serviceaccount.name =>
            {
                let account = api::field::quote(&claims.serviceaccount.name);
                return Err(status::bad_request(format!(
                    "cannot bind token for serviceaccount {account} to pod running with different serviceaccount name."
                )));
            }
            Some(pod) => (claims.pod, claims.node) = (named, self.node_of(pod)),
            None if asked.kind == "Node" => claims.node = named,
            None => claims.secret = named,
        }
        if !asked.u_id.is_empty() && asked.u_id != found.uid() {
            let cause = format!(
                "the UID in the bound object reference ({}) does not match the UID in record. The object might have been \
                 deleted and then recreated",
                asked.u_id
            );
            return Err(status::conflict(Subject { group: "", resource: &asked.kind }, &asked.name, &cause));
        }
        Ok(claims)
    }

    /// The node that a Pod is bound to. If that Node does not exist, only its name is known.
    fn node_of(&self, pod: &Pod) -> Option<Named> {
        let name = pod.spec.as_ref().map(|spec| &spec.node_name).filter(|name| !name.is_empty())?;
        let resource = resource::find("", "v1", "nodes").expect("Nodes are served");
        let uid = self.cached(Target { resource, namespace: "", name }).map(|node| node.uid());
        Some(Named { name: name.clone(), uid: uid.unwrap_or_default() })
    }
}

/// Who names the account in the body, too, must mean the one of the path.
fn require_named(about: &ObjectMeta, namespace: &str, name: &str) -> Result<(), StatusError> {
    for (asked, is, field) in [(&about.name, name, "name"), (&about.namespace, namespace, "namespace")] {
        if !asked.is_empty() && asked != is {
            let detail = format!("must match the service account {field} if specified");
            let error = Error::invalid(&Path::new("metadata").child(field), asked, &detail);
            return Err(status::invalid_kind(GROUP, KIND, name, &[error]));
        }
    }
    Ok(())
}

fn require_uid(about: &ObjectMeta, name: &str, uid: &str) -> Result<(), StatusError> {
    if about.uid.is_empty() || about.uid == uid {
        return Ok(());
    }
    let asked = &about.uid;
    let cause = format!("the UID in the token request ({asked}) does not match the UID of the service account ({uid})");
    Err(status::conflict(Subject { group: GROUP, resource: KIND }, name, &cause))
}

/// How many seconds the token lives.
fn life(asked: Option<i64>) -> Result<i64, StatusError> {
    let asked = asked.unwrap_or(DEFAULT_LIFE);
    if LIFE.contains(&asked) {
        return Ok(asked.min(LIFE_MAX));
    }
    let detail = match asked < *LIFE.start() {
        true => "may not specify a duration less than 10 minutes",
        false => "may not specify a duration larger than 2^32 seconds",
    };
    let error = Error::invalid(&Path::new("spec.expirationSeconds"), asked, detail);
    Err(status::invalid_kind(GROUP, KIND, "", &[error]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_lives_for_ten_minutes_to_a_day() {
        let seconds = |asked| life(asked).map_err(|error| error.code());
        assert_eq!((seconds(None), seconds(Some(600)), seconds(Some(1 << 32))), (Ok(3600), Ok(600), Ok(86_400)));
        assert_eq!((seconds(Some(599)), seconds(Some((1 << 32) + 1))), (Err(422), Err(422)));
        assert_eq!(
            life(Some(60)).expect_err("too short").message(),
            "TokenRequest.authentication.k8s.io \"\" is invalid: spec.expirationSeconds: Invalid value: 60: may not specify a duration less than 10 minutes"
        );
    }

    #[test]
    fn the_body_names_the_account_of_the_path_or_none() {
        let about = |name: &str, namespace: &str| ObjectMeta {
            name: name.into(),
            namespace: namespace.into(),
            ..ObjectMeta::default()
        };
        for (name, namespace) in [("", ""), ("a", ""), ("a", "n")] {
            assert!(require_named(&about(name, namespace), "n", "a").is_ok());
        }
        for (name, namespace, field) in [("b", "", "metadata.name"), ("a", "m", "metadata.namespace")] {
            let refused = require_named(&about(name, namespace), "n", "a").expect_err("another");
            assert!(refused.code() == 422 && refused.message().contains(field), "{refused}");
        }
    }
}
