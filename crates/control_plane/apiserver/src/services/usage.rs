//! Usage reports, under RBAC. `storage::usage` has the records.

use std::collections::{BTreeMap, HashMap};

use api::accounting::{self, GROUPS};
use api::field::quote;
use api::meta::cut;
use api::status::{self, StatusError};
use api::time;
use apiserver_core::model::context::RequestContext;
use apiserver_core::storage::usage;
use chrono::{Datelike, NaiveDate, TimeDelta};
use prost::Message;
use proto::raftsman_v1::{UsageAddRequest, UsageRecord, UsageReport, UsageReportRequest, UsageRow};

use super::history::{may_get, require_get};
use crate::registry::Registry;

/// Stock gRPC clients accept 4 MiB.
const REPORT_BYTES_MAX: usize = 3 << 20;
/// The encoded amounts of a row, with its tag and length.
const AMOUNTS_BYTES: usize = 40;

/// # Errors
/// 400 for an invalid request or a report that is too large, 403.
pub(crate) async fn report(
    registry: &Registry,
    ctx: &RequestContext,
    request: &UsageReportRequest,
) -> Result<UsageReport, StatusError> {
    let namespace = if request.namespace.is_empty() { "default" } else { &request.namespace };
    // The roles and the namespaces' UIDs must be current.
    registry.caches.consistent().await?;
    if !request.all_namespaces {
        require_get(registry, ctx, namespace, "")?;
    }
    let ((from, to), group_by) = (days(request, ctx.now.date_naive())?, groups(&request.group_by)?);
    let (sees_all, mut uids) = (may_get(registry, &ctx.identity, "", ""), HashMap::new());
    let visible_uid =
        |name: &String| registry.namespace_uid(name).filter(|_| may_get(registry, &ctx.identity, name, ""));
    let (mut sums, mut bytes) = (BTreeMap::new(), 0);
    let visit = |record: UsageRecord| {
        let uid = uids.entry(record.namespace.clone()).or_insert_with_key(visible_uid);
        let is_visible = sees_all || uid.as_ref() == Some(&record.namespace_uid);
        for row in
            record.rows.iter().filter(|_| is_visible && (request.all_namespaces || record.namespace == namespace))
        {
            let group = group_of(&record, row, &group_by);
            let key: Vec<String> = accounting::labels(&group, &group_by).map(str::to_owned).collect();
            let sum = sums.entry(key).or_insert_with(|| {
                bytes += group.encoded_len() + AMOUNTS_BYTES;
                group
            });
            accounting::add(sum, row);
        }
        if bytes > REPORT_BYTES_MAX {
            return Err(status::bad_request("the report exceeds 3 MiB; select fewer days, groups or namespaces"));
        }
        Ok(())
    };
    let (cursor, _) = usage::cursor(&registry.committer).await?;
    usage::scan(&registry.committer, (from, to), cursor.revision, visit).await?;
    let recorded_until = cursor.watermark.as_ref().and_then(time::from_micro_time).map(time::to_time);
    let rows = sums.into_values().collect();
    Ok(UsageReport { from: from.to_string(), to: to.to_string(), group_by, rows, recorded_until })
}

pub(crate) async fn add(registry: &Registry, request: UsageAddRequest) -> Result<(), StatusError> {
    usage::add(&registry.committer, request).await
}

fn group_of(record: &UsageRecord, row: &UsageRow, group_by: &[String]) -> UsageRow {
    let [day, namespace, queue, user] =
        [("day", &record.day), ("namespace", &record.namespace), ("queue", &row.queue), ("user", &row.user)].map(
            |(name, value)| if group_by.iter().any(|group| group == name) { value.clone() } else { String::new() },
        );
    UsageRow { day, namespace, queue, user, ..UsageRow::default() }
}

fn days(request: &UsageReportRequest, today: NaiveDate) -> Result<(NaiveDate, NaiveDate), StatusError> {
    let parse = |name: &str, text: &str, default| {
        let day = if text.is_empty() { Some(default) } else { text.parse::<NaiveDate>().ok() };
        day.filter(|day| (1000..=9999).contains(&day.year())).ok_or_else(|| {
            status::bad_request(format!("invalid `{name}` day {}: expected YYYY-MM-DD", quote(cut(text, 64))))
        })
    };
    let to = parse("to", &request.to, today)?;
    let from = parse("from", &request.from, to - TimeDelta::days(29))?;
    if from > to {
        return Err(status::bad_request(format!("invalid range: the first day, {from}, is after the last, {to}")));
    }
    Ok((from, to))
}

fn groups(names: &[String]) -> Result<Vec<String>, StatusError> {
    for (at, name) in names.iter().enumerate() {
        if !GROUPS.contains(&name.as_str()) || names[..at].contains(name) {
            let (name, known) = (quote(cut(name, 64)), GROUPS.join(", "));
            return Err(status::bad_request(format!("cannot group by {name}: expected any of {known}, each once")));
        }
    }
    Ok(if names.is_empty() { ["namespace", "queue", "user"].map(str::to_owned).into() } else { names.to_vec() })
}
