//! Resolves a Job's dependencies on CronJobs to the names of their runs. The rules are in `registry/dependencies.rs`.

use apiserver_core::model::object::Object;
use apiserver_core::model::resource::Part;

use super::{Effects, Plugin, Request};
use crate::registry::StatusError;

pub(super) struct RunNames;

impl Plugin for RunNames {
    fn mutate(&self, request: &Request<'_>, object: &mut dyn Object, _: &mut Effects) -> Result<(), StatusError> {
        if request.part == Part::Main {
            request.registry.name_runs(request.target, request.old, request.ctx.now, object);
        }
        Ok(())
    }
}
