//! DELETE of an object and of a collection. Options come in the body (JSON, YAML,
//! protobuf) or, without a body, in the query.

use api::kind::DeleteResponse;
use api::status::{self, StatusError};
use apiserver_core::auth::Permit;
use apiserver_core::model::object::AnyObject;
use axum::response::Response;
use http::header::CONTENT_TYPE;
use prost::Message;
use proto::meta_v1;

use super::answer::{self, Wanted};
use super::query::{Query, list_options};
use super::{Call, body, review};
use crate::frontends::rest_status::error_response;
use crate::registry::served::Served;
use crate::registry::{DeleteOptions, Deleted};

pub async fn one(call: Call, served: Served, permit: Permit<'_>) -> Result<Response, StatusError> {
    let wanted = call.wanted()?;
    let Call { face, ctx, headers, query, body: sent, .. } = call;
    let content_type = headers.get(CONTENT_TYPE).and_then(|v| v.to_str().ok()).unwrap_or_default();
    let message = options(content_type, &query, sent).await?;
    let options = DeleteOptions::parse(&message)?;
    let response = match face.registry.delete(&ctx, permit, &options).await {
        // What is told of the options is told of a delete that fails, too.
        Err(error) => error_response(&error),
        Ok(Deleted::Gone(object)) => removed(&wanted, served, object),
        Ok(Deleted::Pending(object)) => {
            // Kubernetes keeps 202 for the clients of this deprecated option.
            let code = if message.orphan_dependents == Some(false) { 202 } else { 200 };
            answer::object(&wanted, served, code, &object)
        }
    };
    Ok(answer::with_warnings(response, &options.warnings(served.resource)))
}

/// The response for an object that was removed at once. Typed clients fail on any other than the one of its kind.
fn removed(wanted: &Wanted, served: Served, mut object: AnyObject) -> Response {
    let metadata = object.metadata_mut();
    match served.info.delete_response {
        DeleteResponse::Status => {
            let mut success = status::success(served.info, &metadata.name, &metadata.uid);
            success.code = 0;
            return answer::status(200, &success);
        }
        DeleteResponse::Stored => {
            // The registry marks every object as terminating before it removes it.
            (metadata.deletion_timestamp, metadata.deletion_grace_period_seconds) = (None, None);
            metadata.generation -= i64::from(metadata.generation > 1);
        }
        DeleteResponse::Terminating => {}
    }
    answer::object(wanted, served, 200, &object)
}

pub async fn collection(call: Call, served: Served, permit: Permit<'_>) -> Result<Response, StatusError> {
    let wanted = call.wanted()?;
    let Call { face, ctx, headers, query, body: sent, .. } = call;
    let list = list_options(&query, served.info)?;
    let content_type = headers.get(CONTENT_TYPE).and_then(|v| v.to_str().ok()).unwrap_or_default();
    let message = options(content_type, &query, sent).await?;
    let options = DeleteOptions::parse(&message)?;
    let response = match face.registry.delete_collection(&ctx, permit, &options, &list).await {
        Err(error) => error_response(&error),
        Ok(deleted) => answer::list(&wanted, served, &deleted),
    };
    Ok(answer::with_warnings(response, &options.warnings(served.resource)))
}

async fn options(
    content_type: &str,
    query: &Query,
    sent: axum::body::Body,
) -> Result<meta_v1::DeleteOptions, StatusError> {
    let sent = body::read(sent).await?;
    if sent.is_empty() {
        return from_query(query);
    }
    let encoding = body::encoding(content_type)?;
    if encoding == super::negotiate::Encoding::Protobuf {
        let unknown = super::envelope::unwrap(&sent).map_err(status::bad_request)?;
        return meta_v1::DeleteOptions::decode(&unknown.raw[..])
            .map_err(|error| status::bad_request(format!("unable to decode DeleteOptions: {error}")));
    }
    review::from_json(encoding, &sent)
}

fn from_query(query: &Query) -> Result<meta_v1::DeleteOptions, StatusError> {
    let present = |name: &str| Some(query.get(name).to_string()).filter(|text| !text.is_empty());
    Ok(meta_v1::DeleteOptions {
        grace_period_seconds: query.number("gracePeriodSeconds")?,
        orphan_dependents: query.has("orphanDependents").then(|| query.flag("orphanDependents")),
        propagation_policy: present("propagationPolicy"),
        dry_run: query.all("dryRun"),
        ..Default::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_from_the_query() {
        let query = Query::parse("propagationPolicy=Background&gracePeriodSeconds=0&dryRun=All");
        let options = from_query(&query).expect("valid");
        assert_eq!(options.propagation_policy.as_deref(), Some("Background"));
        assert_eq!(options.grace_period_seconds, Some(0));
        assert_eq!(options.dry_run, ["All"]);
        assert!(from_query(&Query::parse("gracePeriodSeconds=x")).is_err());
    }
}
