//! Adapts a container to a rootless node, whose user namespace maps only UID 0 and GID 0.

use api::cause::{CauseType, Diagnosis};
use api::why::rootless::RUN_AS_ROOT;

use crate::launch::sharing::Circle;
use crate::launch::{CannotLaunch, Launch, User};

const TAR_OPTIONS: &str = "TAR_OPTIONS";

pub fn adapt(launch: &mut Launch) -> Result<(), CannotLaunch> {
    let refuse = |why: Diagnosis| {
        let why = why.reworded(|why| format!("this node's agent is rootless, so its containers {why}"));
        Err(CannotLaunch { reason: "RunContainerError", why })
    };
    let User { uid, gid, .. } = launch.user;
    if (uid, gid) != (0, 0) {
        let message = format!("can only run as UID 0 and GID 0, not as {uid}:{gid}; {RUN_AS_ROOT}");
        return refuse(Diagnosis::new(message, CauseType::RootlessUser));
    }
    if launch.sharing.processes == Circle::Node {
        return refuse("cannot use hostPID; remove it, or use a node whose agent runs as root".into());
    }
    launch.user.groups.clear();
    // As UID 0, GNU tar would restore the archive's owners and fail. This is its default for every other user.
    if launch.env.iter().all(|(name, _)| name != TAR_OPTIONS) {
        launch.env.push((TAR_OPTIONS.to_owned(), "--no-same-owner".to_owned()));
    }
    Ok(())
}
