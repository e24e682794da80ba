//! Who belongs to the group, and how that changes.
//!
//! ```text
//!   start:           ask the peers --> decide: found the group | be taken in | go on | wait | refuse, in words
//!   MemberAdd & co:  any member --> leader --> rules (etcd's) --> raft's membership entry
//!   added as voter:  a learner until it has caught up, then the leader gives it its vote
//! ```
//!
//! An id is drawn at random for one data directory and never used again. So a member whose data is gone is
//! another member: it is refused under its old name until the old one is removed and it is added anew.

pub mod change;
mod decide;
pub mod departure;
mod meet;
mod peer_urls;
pub mod probe;
mod rules;
mod service;
pub mod tend;
pub mod version;

use std::path::Path;
use std::sync::Arc;

use proto::raftsman_store_v1::member_change::Action;
use proto::raftsman_store_v1::{MemberChange, UpdateMember};

use crate::error::Error;
use crate::keys::format_at;
use crate::marker::{self, Marker};
use crate::peers::Join;
use crate::services::Context;

pub use meet::Introduction;
pub use service::GroupService;

/// Reads whose the directory `dir` is, or makes it a member's. One that a group has taken in asks for its id, for as
/// long as that takes. Counts the start.
pub async fn arrive(dir: &Path, introduction: &mut Introduction) -> Result<Marker, Error> {
    let draw = || rand::random_range(1..=u64::MAX);
    let name = introduction.name.clone();
    let taken_in = introduction.join == Join::Existing;
    let fresh = || Marker::new(&name, if taken_in { 0 } else { draw() }, 0, draw());
    let mut marker = marker::claim(dir, &name, fresh)?;
    version::require_allowed(dir, &marker, introduction.max_version)?;
    introduction.starts = marker.starts + 1;
    // An id that was drawn for a group that never came to be is of no use in one that exists.
    if marker.member_id == 0 || (taken_in && marker.cluster_id == 0) {
        let joined = introduction.fetch_id(&marker).await?;
        (marker.member_id, marker.cluster_id) = (joined.member_id, joined.cluster_id);
        marker.format = marker.format.max(format_at(joined.cluster_version));
        marker.write(dir).map_err(|source| Error::DataDir { path: dir.to_owned(), source })?;
    }
    Ok(marker)
}

/// Meets the peers until this member may take part, and takes part from then on.
pub async fn enter(context: &Context) -> Result<(), Error> {
    let stopped = |error: std::io::Error| Error::Stopped(error.to_string());
    context.introduction.enter(&context.node).await?;
    context.node.open().await.map_err(stopped)
}

/// Tells a group that was founded without a peer port where this member is reached, now that it has one. The only
/// member may also move.
pub async fn readdress(context: &Arc<Context>) -> Result<(), Error> {
    let url = &context.introduction.url;
    let members = context.node.members();
    let is_alone = members.len() == 1;
    let own = members.into_iter().find(|member| member.id == context.node.id());
    match own {
        Some(own) if !url.is_empty() && (own.peer_urls.is_empty() || (is_alone && !own.peer_urls.contains(url))) => {
            let update = UpdateMember { id: own.id, peer_urls: vec![url.clone()] };
            let moved = change::anywhere(context, MemberChange { action: Some(Action::Update(update)) }).await;
            moved.map(|_| ()).map_err(|status| Error::Group(status.message().to_owned()))
        }
        Some(own) if !url.is_empty() && !own.peer_urls.contains(url) => {
            tracing::warn!("this member's peer URL in the cluster is {}, not {url}", own.peer_urls.join(","));
            Ok(())
        }
        _ => Ok(()),
    }
}

/// Waits until a member that was added as a voter has its vote. Others have theirs, or do without.
pub async fn voting(context: &Context) {
    while context.node.awaits_promotion() {
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
}
