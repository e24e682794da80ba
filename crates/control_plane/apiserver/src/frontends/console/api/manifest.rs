//! `GET /ui/api/spec`: a Job or a CronJob as kubectl gets it. References to Secrets stay references.

use api::kind::Kind;
use api::status::{self, StatusError};
use apiserver_core::model::object::AnyObject;
use proto::batch_v1::CronJob;
use serde_json::{Value, json};

use super::call::{Call, decode, target};
use super::params::Params;
use crate::frontends::rest::yaml_of;
use crate::registry::Freshness;

pub(super) async fn get(call: &Call) -> Result<Value, StatusError> {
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
    Ok(json!({"object": object, "yaml": String::from_utf8_lossy(&yaml)}))
}
