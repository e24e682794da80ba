//! `raftsman store`: the store alone.

use clap::Args;
use exit_code::Failure;

use super::components::Components;
use super::data_lock;
use super::flags::Common;
use super::group::GroupFlags;
use super::metrics::Metrics;
use super::ready::Ready;

#[derive(Clone, Debug, Args)]
pub struct StoreArgs {
    #[command(flatten)]
    pub common: Common,
    #[command(flatten)]
    pub(super) group: GroupFlags,
}

pub async fn run(args: StoreArgs, components: &mut Components) -> Result<Ready, Failure> {
    let files = args.group.files()?;
    components.hold(data_lock::lock(&args.group.data_dir)?);
    let store = args.group.store(files.as_ref()).await?;
    let ready = store.tell(Ready::default());
    store.start(components, &Metrics::default()).await?;
    Ok(ready)
}
