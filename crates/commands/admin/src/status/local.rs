//! The sources that only a server's machine has: the store, and the data directory.

use std::path::{Path, PathBuf};

use chrono::{DateTime, Utc};
use connection_error::Cause;
use data_dir::known_members::KnownMember;
use data_dir::member::MemberFiles;
use data_dir::server_record::Record;
use exit_code::Failure;
use tonic::{Code, Status};

use super::report::Facts;

/// Asks all members at once, and believes one that has a quorum if there is one.
pub async fn from_store(members: Vec<KnownMember>, pki_dir: Option<&Path>, facts: &mut Facts) -> Result<(), Failure> {
    let files = pki_dir.map(MemberFiles::at);
    let ask = async |member: &KnownMember| {
        let endpoint = server::endpoint(files.as_ref(), vec![member.client_url.clone()]);
        apiserver::status::from_store(&endpoint).await
    };
    let responses = futures::future::join_all(members.iter().map(ask)).await;
    if let Some(status) = responses.iter().flatten().max_by_key(|status| status.quorum) {
        facts.received = Some(Utc::now());
        (facts.cluster, facts.source) = (Some(status.clone()), Some("store".to_owned()));
        return Ok(());
    }
    for (member, error) in members.into_iter().zip(responses.into_iter().filter_map(Result::err)) {
        // A member opens its port at once, but serves it only when it has a leader.
        let (call, cause) =
            (std::error::Error::source(&error).and_then(connection_error::find::<Status>), Cause::of(&error));
        let error = match cause == Cause::NoResponse || call.is_some_and(|call| call.code() == Code::DeadlineExceeded) {
            true => format!("{} does not respond; if it runs, it is probably waiting for a quorum", member.client_url),
            false => Failure::unreachable(error.message(), cause, "server").to_string(),
        };
        facts.silent_members.push((member, error));
    }
    Err(Failure::Unreachable("no server responds".to_owned()))
}

pub fn lost_address(data_dir: &Path) -> Option<String> {
    let lost = server::Advertised::of(&Record::read(data_dir).ok()??, data_dir)?.lost()?;
    Some(format!("{}; {}", lost.problem, lost.fix))
}

/// The newest file in the default snapshot directory, and when it was written.
pub fn newest_snapshot(data_dir: &Path) -> Option<(DateTime<Utc>, PathBuf)> {
    let paths = std::fs::read_dir(data_dir.join("snapshots")).ok()?.flatten().map(|entry| entry.path());
    let snapshots = paths.filter(|path| path.extension().is_some_and(|extension| extension == "snap"));
    let newest = snapshots.max_by_key(|path| std::fs::File::open(path).and_then(store::backup::revision).ok())?;
    Some((newest.metadata().ok()?.modified().ok()?.into(), newest))
}
