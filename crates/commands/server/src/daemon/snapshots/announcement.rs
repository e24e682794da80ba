//! Records in the store where this server has its files, for `snapshot save`.

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use exit_code::Failure;
use proto::etcdserverpb::kv_client::KvClient;
use proto::etcdserverpb::{PutRequest, RangeRequest};
use tokio::sync::oneshot;
use tonic::Status;
use transport::Line;

use crate::backup::file_store::{FileStore, PREFIX};
use crate::daemon::components::Components;

const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Writes the record of the server `name` as soon as the store has a quorum.
pub async fn announce(
    components: &mut Components,
    name: &str,
    file_store: &FileStore,
    store: Line,
) -> Result<(), Failure> {
    // JSON cannot hold a path that is not UTF-8. Then `snapshot save` asks the server, or needs --files.
    let Ok(value) = serde_json::to_vec(file_store) else { return Ok(()) };
    let key = Bytes::from(format!("{PREFIX}{name}"));
    let value = Bytes::from(value);
    let work = async move {
        while let Err(status) = write(store.clone(), key.clone(), value.clone()).await {
            tracing::debug!("cannot record the location of the file store; retrying: {}", status.message());
            tokio::time::sleep(RETRY_AFTER).await;
        }
        std::future::pending::<()>().await;
    };
    let run = |started: oneshot::Sender<()>, stop| async move {
        let _heard = started.send(());
        tokio::select! {
            () = work => {}
            () = stop => {}
        }
        Ok::<_, Infallible>(())
    };
    components.start("file store record", run).await
}

async fn write(store: Line, key: Bytes, value: Bytes) -> Result<(), Status> {
    let mut kv = KvClient::new(store);
    let stored = kv.range(RangeRequest { key: key.clone(), ..Default::default() }).await?.into_inner();
    if stored.kvs.first().is_none_or(|old| old.value != value) {
        kv.put(PutRequest { key, value, ..Default::default() }).await?;
    }
    Ok(())
}
