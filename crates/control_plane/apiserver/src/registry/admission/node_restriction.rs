//! Limits what an agent may write to its own objects. The rules are in `registry/restriction.rs`.

use apiserver_core::model::object::Object;
use apiserver_core::model::resource::Part;

use super::{Effects, Plugin, Request};
use crate::registry::{StatusError, restriction};

pub(super) struct NodeRestriction;

impl Plugin for NodeRestriction {
    fn admit(&self, request: &Request<'_>, object: &mut dyn Object, _: &mut Effects) -> Result<(), StatusError> {
        match request.old {
            None => restriction::require_created(&request.ctx.identity, object),
            Some(_) if request.part == Part::Status && request.target.resource.info.status => Ok(()),
            Some(old) => restriction::require_changed(&request.ctx.identity, object, old),
        }
    }
}
