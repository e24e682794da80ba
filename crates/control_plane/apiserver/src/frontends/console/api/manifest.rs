//! `GET /ui/api/spec`: a Job or a CronJob as kubectl gets it. References to Secrets stay references.

use api::kind::Kind;
use api::status::{self, StatusError};
use apiserver_core::model::object::AnyObject;
use proto::batch_v1::CronJob;
use serde_json::Value;

use super::call::{Call, decode, target};
use super::contract::responses;
use super::params::Params;
use crate::frontends::rest::yaml_of;
use crate::registry::Freshness;

responses!(
    /// `GET /ui/api/spec?ns=&name=&uid=` for a Job, or `?ns=&cron=` for a CronJob: the object, as kubectl gets it.
    pub(super) struct Manifest {
        #[cfg_attr(test, ts(type = "Workload"))]
        object: Value,
        yaml: String,
    }
);

pub(super) async fn get(call: &Call) -> Result<Manifest, StatusError> {
    let mut object: AnyObject = match call.params.cron.as_str() {
        "" => Box::new(call.subject().await?.job),
        name => {
            Params { name: name.to_owned(), ..call.params.clone() }.require_object(CronJob::INFO.namespaced)?;
            let permit =
                call.registry().permit(&call.ctx, "get", target::<CronJob>(&call.params.namespace, name), "")?;
            Box::new(decode::<CronJob>(&*call.registry().get(&call.ctx, permit, Freshness::Consistent).await?))
        }
    };
    object.metadata_mut().managed_fields.clear();
    let encoded = object.json();
    let yaml = yaml_of(&encoded).map_err(status::internal_error)?;
    let object: Value = serde_json::from_slice(&encoded).map_err(status::internal_error)?;
    Ok(Manifest { object, yaml: String::from_utf8_lossy(&yaml).into_owned() })
}
