//! Keeps the rules of an aggregated ClusterRole whose manifest is applied again. Otherwise its users would be denied until
//! `services::role_aggregation` has put them back.

use api::field::Errors;
use api::kind::Kind;
use api::meta::Object as _;
use apiserver_core::auth::rbac::aggregation;
use apiserver_core::model::object::Object;
use apiserver_core::model::resource::Part;
use proto::rbac_v1::ClusterRole;

use super::{Effects, Plugin, Request};
use crate::registry::StatusError;

pub(super) struct Aggregation;

impl Plugin for Aggregation {
    fn mutate(&self, request: &Request<'_>, object: &mut dyn Object, effects: &mut Effects) -> Result<(), StatusError> {
        let old = request.old.and_then(|old| old.downcast_ref::<ClusterRole>());
        let (Some(old), Some(role), Part::Main) = (old, object.downcast_mut::<ClusterRole>(), request.part) else {
            return Ok(());
        };
        if role.aggregation_rule.is_none() || role.rules.starts_with(&old.rules) {
            return Ok(());
        }
        // Validation comes later, and must still see the rules that it rejects.
        let mut errors = Errors::new();
        Kind::validate(role, Some(old), &mut errors);
        if !errors.is_empty() {
            return Ok(());
        }
        let stored = request.registry.caches.kind(request.target.resource).view("", 0).objects;
        let mut roles: Vec<ClusterRole> = stored.iter().filter_map(|other| other.decode().downcast()).collect();
        if let Some(index) = roles.iter().position(|other| other.name() == role.name()) {
            roles[index] = role.clone();
            role.rules = aggregation::rules(index, &roles);
        }
        effects.needs_fresh = true;
        Ok(())
    }
}
