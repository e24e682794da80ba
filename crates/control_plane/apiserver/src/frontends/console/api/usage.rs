//! `GET /ui/api/usage`: a usage report, in the formats of `raftsman usage`.

use api::accounting;
use api::status::StatusError;
use proto::batch_v1::Job;
use proto::raftsman_v1::UsageReportRequest;

use super::call::Call;
use super::contract::responses;
use super::params::Params;
use crate::services::usage;

responses!(
    /// `GET /ui/api/usage?ns=&start=&end=&by=`: the output of `raftsman usage` in both formats.
    pub(super) struct UsageFiles {
        json: String,
        csv: String,
    }
);

pub(super) async fn get(call: &Call) -> Result<UsageFiles, StatusError> {
    let Params { namespace, days: (from, to), group_by, .. } = call.params.clone();
    if namespace.is_empty() {
        // A caller without any role must not cause a scan.
        call.scope::<Job>("")?;
    }
    let request = UsageReportRequest { all_namespaces: namespace.is_empty(), namespace, from, to, group_by };
    let report = usage::report(call.registry(), &call.ctx, &request).await?;
    // As text, so that the downloads equal the command's output.
    Ok(UsageFiles { json: format!("{:#}\n", accounting::json(&report)), csv: accounting::csv(&report) })
}
