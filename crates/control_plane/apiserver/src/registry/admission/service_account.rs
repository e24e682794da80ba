//! Gives a new Pod the settings of its ServiceAccount. The rules are in `registry/account.rs`.

use apiserver_core::model::object::Object;

use super::{Effects, Plugin, Request};
use crate::registry::StatusError;

pub(super) struct ServiceAccount;

impl Plugin for ServiceAccount {
    fn mutate(&self, request: &Request<'_>, object: &mut dyn Object, effects: &mut Effects) -> Result<(), StatusError> {
        if request.old.is_none() {
            effects.needs_fresh |= !request.registry.with_account(request.target.namespace, object)?;
        }
        Ok(())
    }
}
