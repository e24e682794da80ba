//! Questions about rights: who am I, may I, may somebody else.

use std::collections::BTreeMap;

use api::field::{Error, Errors, Omitted, Path};
use api::{status, time};
use proto::authentication_v1 as authn;
use proto::authorization_v1 as authz;
use proto::meta_v1::ObjectMeta;

use super::{Registry, StatusError};
use crate::auth::{Attributes, Deed};
use crate::context::{Identity, RequestContext};

impl Registry {
    /// `selfsubjectreviews`: who am I?
    ///
    /// # Errors
    /// 401 for the anonymous.
    pub fn self_subject_review(&self, ctx: &RequestContext) -> Result<authn::SelfSubjectReview, StatusError> {
        let identity = &ctx.identity;
        if !identity.in_group(crate::auth::AUTHENTICATED) {
            return Err(status::unauthorized());
        }
        let user_info = authn::UserInfo {
            username: identity.name.clone(),
            uid: identity.uid.clone(),
            groups: identity.groups.clone(),
            extra: BTreeMap::new(),
        };
        Ok(authn::SelfSubjectReview {
            status: Some(authn::SelfSubjectReviewStatus { user_info: Some(user_info) }),
            ..Default::default()
        })
    }

    /// `selfsubjectaccessreviews`: may I?
    ///
    /// # Errors
    /// 422 where it is not asked about exactly one thing.
    pub fn self_access_review(
        &self,
        ctx: &RequestContext,
        review: &authz::SelfSubjectAccessReview,
    ) -> Result<authz::SubjectAccessReviewStatus, StatusError> {
        let spec = review.spec.clone().unwrap_or_default();
        let errors = faults(&spec, review.metadata.as_ref());
        if !errors.is_empty() {
            return Err(status::invalid_kind("authorization.k8s.io", "SelfSubjectAccessReview", "", &errors));
        }
        Ok(self.may(&ctx.identity, &spec))
    }

    /// `subjectaccessreviews`: may he?
    ///
    /// # Errors
    /// As [`Registry::self_access_review`], and where it is not said who.
    pub fn access_review(
        &self,
        review: &authz::SubjectAccessReview,
    ) -> Result<authz::SubjectAccessReviewStatus, StatusError> {
        let authz::SubjectAccessReviewSpec { resource_attributes, non_resource_attributes, user, groups, uid, .. } =
            review.spec.clone().unwrap_or_default();
        let spec = authz::SelfSubjectAccessReviewSpec { resource_attributes, non_resource_attributes };
        let mut errors = faults(&spec, review.metadata.as_ref());
        if user.is_empty() && groups.is_empty() {
            let at = Path::new("spec.user");
            errors.push(Error::invalid(&at, "", "at least one of user or group must be specified"));
        }
        if !errors.is_empty() {
            return Err(status::invalid_kind("authorization.k8s.io", "SubjectAccessReview", "", &errors));
        }
        Ok(self.may(&Identity { name: user, uid, groups, ..Identity::default() }, &spec))
    }

    fn may(&self, identity: &Identity, spec: &authz::SelfSubjectAccessReviewSpec) -> authz::SubjectAccessReviewStatus {
        let path = spec.non_resource_attributes.clone().unwrap_or_default();
        let asked = match &spec.resource_attributes {
            Some(asked) => Attributes::Resource(Deed {
                verb: &asked.verb,
                group: &asked.group,
                resource: &asked.resource,
                subresource: &asked.subresource,
                namespace: Some(asked.namespace.as_str()).filter(|namespace| !namespace.is_empty()),
                name: Some(asked.name.as_str()).filter(|name| !name.is_empty()),
            }),
            None => Attributes::Path { verb: &path.verb, path: &path.path },
        };
        let allowed = self.authorizer.authorize(identity, &asked).is_ok();
        authz::SubjectAccessReviewStatus { allowed, ..Default::default() }
    }
}

/// What is wrong with a question about rights.
fn faults(spec: &authz::SelfSubjectAccessReviewSpec, metadata: Option<&ObjectMeta>) -> Errors {
    let mut errors = Errors::new();
    match (&spec.resource_attributes, &spec.non_resource_attributes) {
        (Some(_), Some(_)) => {
            let at = Path::new("spec.nonResourceAttributes");
            errors.push(Error::invalid(&at, Omitted, "cannot be specified in combination with resourceAttributes"));
        }
        (None, None) => {
            let at = Path::new("spec.resourceAttributes");
            let detail = "exactly one of nonResourceAttributes or resourceAttributes must be specified";
            errors.push(Error::invalid(&at, None::<String>, detail));
        }
        _ => {}
    }
    if !metadata.is_none_or(is_blank) {
        errors.push(Error::invalid(&Path::new("metadata"), Omitted, "must be empty"));
    }
    errors
}

/// Clients that send protobuf write a time that is none.
fn is_blank(metadata: &ObjectMeta) -> bool {
    let creation_timestamp = metadata.creation_timestamp.filter(|_| time::opt(&metadata.creation_timestamp).is_some());
    ObjectMeta { managed_fields: Vec::new(), creation_timestamp, ..metadata.clone() } == ObjectMeta::default()
}

#[cfg(test)]
mod tests {
    use proto::authorization_v1::{NonResourceAttributes, ResourceAttributes, SelfSubjectAccessReviewSpec};
    use proto::meta_v1::Time;

    use super::*;

    #[test]
    fn a_question_is_about_one_thing() {
        let (resource, path) = (ResourceAttributes::default(), NonResourceAttributes::default());
        let fields = |resource_attributes, non_resource_attributes, metadata: ObjectMeta| {
            let spec = SelfSubjectAccessReviewSpec { resource_attributes, non_resource_attributes };
            faults(&spec, Some(&metadata)).into_iter().map(|error| error.field).collect::<Vec<String>>()
        };
        let blank = || ObjectMeta { creation_timestamp: Some(Time::default()), ..ObjectMeta::default() };
        let named = ObjectMeta { name: "a".into(), ..ObjectMeta::default() };
        assert_eq!(fields(Some(resource.clone()), None, blank()), [""; 0]);
        assert_eq!(fields(None, Some(path.clone()), blank()), [""; 0]);
        assert_eq!(fields(Some(resource), Some(path), blank()), ["spec.nonResourceAttributes"]);
        assert_eq!(fields(None, None, named), ["spec.resourceAttributes", "metadata"]);
    }
}
