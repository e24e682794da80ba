//! Accounting.

use http::uri::PathAndQuery;
use proto::raftsman_v1::{
    UsageAddRequest, UsageAddResponse, UsageCursor, UsageCursorRequest, UsageReport, UsageReportRequest,
};

use crate::client::Client;
use crate::error::Error;

impl Client {
    /// The resources that Pods have held in a range of days.
    pub async fn usage(&self, request: UsageReportRequest) -> Result<UsageReport, Error> {
        self.read(PathAndQuery::from_static("/raftsman.v1.UsageService/Get"), request).await
    }

    /// How far usage has been recorded. Control plane only.
    pub async fn usage_cursor(&self) -> Result<UsageCursor, Error> {
        self.read(PathAndQuery::from_static("/raftsman.v1.UsageService/GetCursor"), UsageCursorRequest {}).await
    }

    /// Adds to the usage records. It is idempotent, and so retried like a read. Control plane only.
    pub async fn add_usage(&self, request: UsageAddRequest) -> Result<UsageAddResponse, Error> {
        self.read(PathAndQuery::from_static("/raftsman.v1.UsageService/Add"), request).await
    }
}
