//! Keeps [`data_dir::known_members`] up to date.

use std::convert::Infallible;
use std::path::PathBuf;
use std::time::Duration;

use data_dir::files::{self, Access};
use data_dir::known_members::{FILE_NAME, KnownMember, read};
use exit_code::Failure;
use proto::etcdserverpb::MemberListRequest;
use proto::etcdserverpb::cluster_client::ClusterClient;
use tokio::sync::oneshot;
use transport::Line;

use super::components::Components;

const INTERVAL: Duration = Duration::from_secs(2);

/// Keeps the file up to date from the member in this process.
pub(crate) async fn start(components: &mut Components, data_dir: PathBuf, store: Line) -> Result<(), Failure> {
    let run = |started: oneshot::Sender<()>, stop| async move {
        let _heard = started.send(());
        tokio::select! {
            () = follow(data_dir, store) => {}
            () = stop => {}
        }
        Ok::<_, Infallible>(())
    };
    components.start("member list", run).await
}

async fn follow(data_dir: PathBuf, store: Line) {
    let mut written = read(&data_dir);
    loop {
        if let Some(members) = list(store.clone()).await.filter(|members| *members != written) {
            let (path, text) =
                (data_dir.join(FILE_NAME), serde_json::to_string_pretty(&members).expect("it has no maps"));
            match threads::blocking(move || files::write(&path, &text, Access::Public)).await {
                Ok(Ok(())) => written = members,
                failed => tracing::debug!(?failed, "cannot save the list of members; retrying"),
            }
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// The members that have published a client URL, by name.
async fn list(store: Line) -> Option<Vec<KnownMember>> {
    let listed = ClusterClient::new(store).member_list(MemberListRequest { linearizable: false }).await.ok()?;
    let known = listed.into_inner().members.into_iter().filter_map(|member| {
        Some(KnownMember { client_url: member.client_urls.into_iter().next()?, id: member.id, name: member.name })
    });
    let mut members: Vec<KnownMember> = known.collect();
    members.sort_by(|a, b| a.name.cmp(&b.name));
    Some(members)
}
