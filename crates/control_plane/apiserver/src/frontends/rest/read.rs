//! GET of an object and of a collection.

use api::status::StatusError;
use apiserver_core::auth::Permit;
use axum::response::Response;

use super::{Call, answer, query};
use crate::registry::Freshness;
use crate::registry::served::Served;

pub async fn get(call: Call, served: Served, permit: Permit<'_>) -> Result<Response, StatusError> {
    let wanted = call.wanted()?;
    let freshness = Freshness::parse(call.query.get("resourceVersion"), "")?;
    let found = call.registry().get(&call.ctx, permit, freshness).await?;
    Ok(answer::object(&wanted, served, 200, &found.decode()))
}

pub async fn list(call: Call, served: Served, permit: Permit<'_>) -> Result<Response, StatusError> {
    let wanted = call.wanted()?;
    let options = query::list_options(&call.query, served.info)?;
    let listed = call.registry().list(&call.ctx, permit, &options).await?;
    let warnings = call.registry().list_warnings(permit.target(), &options);
    Ok(answer::with_warnings(answer::list(&wanted, served, &listed), &warnings))
}
