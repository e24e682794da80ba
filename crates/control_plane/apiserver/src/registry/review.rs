//! Reviews: requests that store nothing, and return an identity or an authorization decision.

use api::field::{Error, Errors, Omitted, Path};
use api::{status, time};
use apiserver_core::auth::Authenticator;
use apiserver_core::auth::service_account::{self, Rejection};
use apiserver_core::auth::{Attributes, Credential, Deed, ISSUER};
use apiserver_core::model::context::{Identity, RequestContext};
use proto::authentication_v1 as authn;
use proto::authorization_v1 as authz;
use proto::meta_v1::ObjectMeta;

use super::{Registry, StatusError};

const GROUP: &str = "authorization.k8s.io";

/// The action that an access review is about. A valid review has exactly one of the two.
#[derive(Clone, Copy)]
struct Action<'a>(Option<&'a authz::ResourceAttributes>, Option<&'a authz::NonResourceAttributes>);

impl Registry {
    /// `selfsubjectreviews`: the caller's identity.
    ///
    /// # Errors
    /// 401 for an anonymous caller.
    pub fn self_subject_review(
        &self,
        ctx: &RequestContext,
        mut review: authn::SelfSubjectReview,
    ) -> Result<authn::SelfSubjectReview, StatusError> {
        if !ctx.identity.authenticated_as().in_group(apiserver_core::auth::AUTHENTICATED) {
            return Err(status::unauthorized());
        }
        review.metadata.get_or_insert_default().creation_timestamp = Some(time::to_time(ctx.now));
        review.status = Some(authn::SelfSubjectReviewStatus { user_info: Some(user_info(&ctx.identity)) });
        Ok(review)
    }

    /// `selfsubjectaccessreviews`: whether the caller may perform an action.
    ///
    /// # Errors
    /// 422 unless the spec describes exactly one action; 503 until the roles are loaded.
    pub fn self_access_review(
        &self,
        ctx: &RequestContext,
        mut review: authz::SelfSubjectAccessReview,
    ) -> Result<authz::SelfSubjectAccessReview, StatusError> {
        let spec = review.spec.get_or_insert_default();
        let action = Action(spec.resource_attributes.as_ref(), spec.non_resource_attributes.as_ref());
        let mut errors = action.validate();
        errors.extend(unexpected_metadata(review.metadata.clone(), "must be empty"));
        require_valid("SelfSubjectAccessReview", &errors)?;
        review.status = Some(self.decision(&ctx.identity, action)?);
        Ok(review)
    }

    /// `subjectaccessreviews`: whether a user or group may perform an action.
    ///
    /// # Errors
    /// As [`Registry::self_access_review`], and 422 without a subject.
    pub fn access_review(
        &self,
        mut review: authz::SubjectAccessReview,
    ) -> Result<authz::SubjectAccessReview, StatusError> {
        let (subject, action, mut errors) = subject_and_action(review.spec.get_or_insert_default());
        errors.extend(unexpected_metadata(review.metadata.clone(), "must be empty"));
        require_valid("SubjectAccessReview", &errors)?;
        review.status = Some(self.decision(&subject, action)?);
        Ok(review)
    }

    /// `localsubjectaccessreviews`: the same for an action in `namespace`, with permission in that namespace alone.
    ///
    /// # Errors
    /// As [`Registry::access_review`]; 400 or 422 for a review that is about anything outside the namespace; 403.
    pub fn local_access_review(
        &self,
        ctx: &RequestContext,
        namespace: &str,
        mut review: authz::LocalSubjectAccessReview,
    ) -> Result<authz::LocalSubjectAccessReview, StatusError> {
        let (resource, name) = ("localsubjectaccessreviews", Some(""));
        let create = Deed { verb: "create", group: GROUP, resource, subresource: "", namespace: Some(namespace), name };
        self.authorizer.authorize(&ctx.identity, &Attributes::Resource(create))?;
        let metadata = review.metadata.get_or_insert_default();
        if !["", namespace].contains(&metadata.namespace.as_str()) {
            let why = "the namespace of the provided object does not match the namespace sent on the request";
            return Err(status::bad_request(why));
        }
        metadata.namespace = namespace.to_string();
        let rest = ObjectMeta { namespace: String::new(), ..metadata.clone() };
        let (subject, action, mut errors) = subject_and_action(review.spec.get_or_insert_default());
        errors.extend(unexpected_metadata(Some(rest), "must be empty except for namespace"));
        if let Some(other) = action.0.filter(|attributes| attributes.namespace != namespace) {
            let at = Path::new("spec.resourceAttributes.namespace");
            errors.push(Error::invalid(&at, other.namespace.as_str(), "must match metadata.namespace"));
        }
        if action.1.is_some() {
            let at = Path::new("spec.nonResourceAttributes");
            errors.push(Error::invalid(&at, Omitted, "disallowed on this kind of request"));
        }
        require_valid("LocalSubjectAccessReview", &errors)?;
        review.status = Some(self.decision(&subject, action)?);
        Ok(review)
    }

    /// `selfsubjectrulesreviews`: all rules that apply to the caller in a namespace.
    ///
    /// # Errors
    /// 400 without a namespace; 503 until the roles are loaded.
    pub fn rules_review(
        &self,
        ctx: &RequestContext,
        mut review: authz::SelfSubjectRulesReview,
    ) -> Result<authz::SelfSubjectRulesReview, StatusError> {
        let namespace = &review.spec.get_or_insert_default().namespace;
        if namespace.is_empty() {
            return Err(status::bad_request("no namespace on request"));
        }
        let found = self.authorizer.rules(&ctx.identity, namespace)?;
        let mut status = authz::SubjectRulesReviewStatus {
            incomplete: found.incomplete,
            evaluation_error: found.evaluation_error,
            ..Default::default()
        };
        for rule in found.rules {
            let proto::rbac_v1::PolicyRule { verbs, api_groups, resources, resource_names, non_resource_urls } = rule;
            if !resources.is_empty() {
                let verbs = verbs.clone();
                status.resource_rules.push(authz::ResourceRule { verbs, api_groups, resources, resource_names });
            }
            if !non_resource_urls.is_empty() {
                status.non_resource_rules.push(authz::NonResourceRule { verbs, non_resource_urls });
            }
        }
        review.status = Some(status);
        Ok(review)
    }

    /// `tokenreviews`: whose bearer token this is. An invalid token is a result, not an error.
    ///
    /// # Errors
    /// 400 without a token; 503 if the token cannot be checked now.
    pub async fn token_review(
        &self,
        authenticator: &Authenticator,
        mut review: authn::TokenReview,
    ) -> Result<authn::TokenReview, StatusError> {
        let spec = review.spec.get_or_insert_default();
        if spec.token.is_empty() {
            return Err(status::bad_request("token is required for TokenReview in authentication"));
        }
        // The token may have been issued or revoked a moment ago, through another server.
        self.caches.consistent().await?;
        review.status = Some(match self.authenticate(authenticator, spec).await {
            Ok((identity, audiences)) => authn::TokenReviewStatus {
                authenticated: true,
                user: Some(user_info(&identity)),
                audiences,
                error: String::new(),
            },
            Err(Rejection::NotReady) => return Err(status::service_unavailable(Rejection::NotReady.to_string())),
            Err(rejection) => {
                let unknown = Rejection::Unknown;
                let error =
                    if rejection == unknown { unknown.to_string() } else { format!("[{unknown}, {rejection}]") };
                authn::TokenReviewStatus { error, ..Default::default() }
            }
        });
        Ok(review)
    }

    async fn authenticate(
        &self,
        authenticator: &Authenticator,
        spec: &authn::TokenReviewSpec,
    ) -> Result<(Identity, Vec<String>), Rejection> {
        let mut audiences: Vec<&str> = spec.audiences.iter().map(String::as_str).collect();
        if audiences.is_empty() {
            audiences = self.keys.issuer.audiences();
        }
        match service_account::authenticate(&self.keys, &self.caches, &spec.token, &audiences, self.now()) {
            // Other tokens name no audience. They are meant for the API server alone.
            Err(Rejection::Unknown) if audiences.contains(&ISSUER) => {
                let identity = authenticator.authenticate(&Credential::bearer(&spec.token)).await;
                let identity = identity.map_err(|_| Rejection::Unknown)?;
                Ok((Identity::clone(&identity), vec![ISSUER.to_string()]))
            }
            result => result,
        }
    }

    fn decision(
        &self,
        subject: &Identity,
        action: Action<'_>,
    ) -> Result<authz::SubjectAccessReviewStatus, StatusError> {
        let path = action.1.cloned().unwrap_or_default();
        let asked = match action.0 {
            Some(asked) => Attributes::Resource(Deed {
                verb: &asked.verb,
                group: &asked.group,
                resource: &asked.resource,
                subresource: &asked.subresource,
                namespace: Some(&asked.namespace),
                name: Some(&asked.name),
            }),
            None => Attributes::Path { verb: &path.verb, path: &path.path },
        };
        let decision = self.authorizer.decide(subject, &asked)?;
        Ok(authz::SubjectAccessReviewStatus {
            allowed: decision.allowed,
            reason: decision.reason,
            ..Default::default()
        })
    }
}

fn user_info(identity: &Identity) -> authn::UserInfo {
    let extra = identity.extra.iter().map(|(key, items)| (key.clone(), authn::ExtraValue { items: items.clone() }));
    authn::UserInfo {
        username: identity.name.clone(),
        uid: identity.uid.clone(),
        groups: identity.groups.clone(),
        extra: extra.collect(),
    }
}

/// The subject of a review, its action, and what is wrong with them.
fn subject_and_action(spec: &authz::SubjectAccessReviewSpec) -> (Identity, Action<'_>, Errors) {
    let action = Action(spec.resource_attributes.as_ref(), spec.non_resource_attributes.as_ref());
    let mut errors = action.validate();
    if spec.user.is_empty() && spec.groups.is_empty() {
        errors.push(Error::invalid(&Path::new("spec.user"), "", "at least one of user or group must be specified"));
    }
    let (name, uid, groups) = (spec.user.clone(), spec.uid.clone(), spec.groups.clone());
    (Identity { name, uid, groups, ..Identity::default() }, action, errors)
}

impl Action<'_> {
    fn validate(self) -> Errors {
        let mut errors = Errors::new();
        match self {
            Action(Some(_), Some(_)) => {
                let at = Path::new("spec.nonResourceAttributes");
                errors.push(Error::invalid(&at, Omitted, "cannot be specified in combination with resourceAttributes"));
            }
            Action(None, None) => {
                let at = Path::new("spec.resourceAttributes");
                let detail = "exactly one of nonResourceAttributes or resourceAttributes must be specified";
                errors.push(Error::invalid(&at, None::<String>, detail));
            }
            _ => {}
        }
        if let Some(fields) = self.0.and_then(|attributes| attributes.field_selector.as_ref()) {
            errors.extend(invalid_selector("fieldSelector", &fields.raw_selector, !fields.requirements.is_empty()));
        }
        if let Some(labels) = self.0.and_then(|attributes| attributes.label_selector.as_ref()) {
            errors.extend(invalid_selector("labelSelector", &labels.raw_selector, !labels.requirements.is_empty()));
        }
        errors
    }
}

/// A selector has either text or requirements. Its content does not matter, because RBAC ignores selectors.
fn invalid_selector(field: &str, raw: &str, has_requirements: bool) -> Option<Error> {
    let name = format!("spec.resourceAttributes.{field}");
    let at = Path::new(&name);
    match (raw, has_requirements) {
        ("", false) => {
            let detail = format!("when {name} is specified, requirements or rawSelector is required");
            Some(Error::required(&at.child("requirements"), &detail))
        }
        ("", true) | (_, false) => None,
        (raw, true) => {
            Some(Error::invalid(&at.child("rawSelector"), raw, "may not specified at the same time as requirements"))
        }
    }
}

fn unexpected_metadata(metadata: Option<ObjectMeta>, detail: &str) -> Option<Error> {
    let metadata = metadata?;
    // Clients that send protobuf write a zero time.
    let creation_timestamp = metadata.creation_timestamp.filter(|_| time::opt(&metadata.creation_timestamp).is_some());
    let is_blank = ObjectMeta { managed_fields: Vec::new(), creation_timestamp, ..metadata } == ObjectMeta::default();
    (!is_blank).then(|| Error::invalid(&Path::new("metadata"), Omitted, detail))
}

fn require_valid(kind: &str, errors: &Errors) -> Result<(), StatusError> {
    if errors.is_empty() { Ok(()) } else { Err(status::invalid_kind(GROUP, kind, "", errors)) }
}

#[cfg(test)]
mod tests {
    use proto::authorization_v1::{NonResourceAttributes, ResourceAttributes};
    use proto::meta_v1::Time;

    use super::*;

    #[test]
    fn a_review_is_about_exactly_one_action() {
        let (resource, path) = (ResourceAttributes::default(), NonResourceAttributes::default());
        let fields = |action: Action<'_>| action.validate().into_iter().map(|error| error.field).collect::<Vec<_>>();
        assert_eq!(fields(Action(Some(&resource), None)), [""; 0]);
        assert_eq!(fields(Action(None, Some(&path))), [""; 0]);
        assert_eq!(fields(Action(Some(&resource), Some(&path))), ["spec.nonResourceAttributes"]);
        assert_eq!(fields(Action(None, None)), ["spec.resourceAttributes"]);
        let selecting = ResourceAttributes { field_selector: Some(Default::default()), ..resource };
        assert_eq!(fields(Action(Some(&selecting), None)), ["spec.resourceAttributes.fieldSelector.requirements"]);
    }

    #[test]
    fn a_zero_time_is_no_metadata() {
        let blank = ObjectMeta { creation_timestamp: Some(Time::default()), ..ObjectMeta::default() };
        assert!(unexpected_metadata(Some(blank.clone()), "").is_none());
        assert!(unexpected_metadata(Some(ObjectMeta { name: "a".into(), ..blank }), "").is_some());
    }
}
