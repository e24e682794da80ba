//! The webhooks that receive alerts.

use http::uri::PathAndQuery;
use proto::raftsman_v1 as pb;

use crate::client::Client;
use crate::error::Error;

impl Client {
    pub async fn create_webhook(&self, request: pb::CreateWebhookRequest) -> Result<pb::WebhookResponse, Error> {
        self.call(PathAndQuery::from_static("/raftsman.v1.WebhookService/Create"), request).await
    }

    /// Changes only what the request sets.
    pub async fn update_webhook(&self, request: pb::UpdateWebhookRequest) -> Result<pb::WebhookResponse, Error> {
        self.call(PathAndQuery::from_static("/raftsman.v1.WebhookService/Update"), request).await
    }

    /// All webhooks with their delivery status, ordered by name.
    pub async fn webhooks(&self) -> Result<Vec<pb::Webhook>, Error> {
        let path = PathAndQuery::from_static("/raftsman.v1.WebhookService/List");
        let response: pb::ListWebhooksResponse = self.read(path, pb::ListWebhooksRequest {}).await?;
        Ok(response.webhooks)
    }

    pub async fn delete_webhook(&self, name: &str) -> Result<pb::DeleteWebhookResponse, Error> {
        let path = PathAndQuery::from_static("/raftsman.v1.WebhookService/Delete");
        self.call(path, pb::DeleteWebhookRequest { name: name.to_owned() }).await
    }

    /// Has a server send one test event. A failed delivery is reported in the response.
    pub async fn test_webhook(&self, name: &str) -> Result<pb::TestWebhookResponse, Error> {
        let path = PathAndQuery::from_static("/raftsman.v1.WebhookService/Test");
        self.call(path, pb::TestWebhookRequest { name: name.to_owned() }).await
    }
}
