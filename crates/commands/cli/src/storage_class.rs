//! `raftsman storage-class`: maps the names that claims request to a storage backend.

use std::path::{Path, PathBuf};

use api::advice::Command;
use api::kind::{self};
use api::meta::Object;
use api::volumes::{
    self, DEFAULT_CLASS, DELETE, IMMEDIATE, LOCAL_PROVISIONER, PATH_PARAMETER, RETAIN, SHARED_PROVISIONER,
    SHARED_ROOT_MARKER, WAIT_FOR_FIRST_CONSUMER,
};
use clap::Subcommand;
use client::ListOptions;
use exit_code::Failure;
use proto::meta_v1::ObjectMeta;
use proto::storage_v1::StorageClass;

use super::connection::{Connection, Session};
use super::name;
use super::workload::delivery::warn;

const AFTER_HELP: &str = "\
Pending claims of the class then get their volumes. Capacity is not enforced.
Use kubectl to list and delete classes.

A node uses a shared directory only if it contains the file .raftsman-shared-root, which shows that the
file system is mounted. This command creates the file if the directory exists on this machine.

Examples:
  raftsman storage-class create longhorn --local
  raftsman storage-class create scratch --local --path /mnt/nvme
  raftsman storage-class create nfs-client --shared /mnt/nfs/volumes --default";

#[derive(Debug, Subcommand)]
pub enum StorageClassCommand {
    /// Create a StorageClass whose volumes are local or shared directories
    #[command(after_help = AFTER_HELP)]
    Create(CreateArgs),
}

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("backend").required(true).args(["local", "shared"]))]
pub struct CreateArgs {
    /// The name that claims give as storageClassName
    #[arg(value_parser = name::parse::<StorageClass>)]
    name: String,
    /// Keep each volume in a directory on the node of its first Pod
    #[arg(long)]
    local: bool,
    /// With --local: the existing directory on each node that holds the volumes [default: in the agent's data directory]
    #[arg(long, value_name = "DIR", conflicts_with = "shared", value_parser = root)]
    path: Option<String>,
    /// Keep each volume in a subdirectory of DIR, which every node has mounted at this path
    #[arg(long, value_name = "DIR", value_parser = root)]
    shared: Option<String>,
    /// Use this class, instead of the current default, for claims that name none
    #[arg(long)]
    default: bool,
    /// Keep a volume's data when its claim is deleted
    #[arg(long)]
    retain: bool,
    /// Replace an existing class of this name. Existing volumes stay where they are
    #[arg(long)]
    replace: bool,
    /// On a server: use the admin kubeconfig in this data directory
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    #[command(flatten)]
    connection: Connection,
}

fn root(text: &str) -> Result<String, &'static str> {
    volumes::check_root(text).map(|()| text.trim_end_matches('/').to_owned())
}

pub async fn run(StorageClassCommand::Create(args): StorageClassCommand) -> Result<(), Failure> {
    let class = args.class();
    let errors = kind::validate_create(&class);
    if !errors.is_empty() {
        return Err(Failure::Usage(format!("invalid storage class: {}", api::field::summary(&errors))));
    }
    let session = args.connection.with_data_dir(args.data_dir.as_deref()).open()?.in_namespace("");
    let existing = session.client.list::<StorageClass>(ListOptions::default()).await?.items;
    let outcome = store(&session, class, existing.iter().find(|class| class.name() == args.name), args.replace).await?;
    println!("{} {outcome}", name::reference::<StorageClass>(&args.name));
    if let Some(root) = &args.shared {
        mark_shared_root(Path::new(root));
    }
    if args.default {
        make_default(&session, &args.name, &existing).await.map_err(|error| {
            Failure::from(error).and("the class exists, but may not be the only default; run the command again")
        })?;
    }
    Ok(())
}

impl CreateArgs {
    fn class(&self) -> StorageClass {
        let (provisioner, mode) =
            if self.local { (LOCAL_PROVISIONER, WAIT_FOR_FIRST_CONSUMER) } else { (SHARED_PROVISIONER, IMMEDIATE) };
        let path = self.shared.clone().or_else(|| self.path.clone());
        StorageClass {
            metadata: Some(ObjectMeta { name: self.name.clone(), ..ObjectMeta::default() }),
            provisioner: provisioner.to_owned(),
            parameters: path.map(|path| (PATH_PARAMETER.to_owned(), path)).into_iter().collect(),
            reclaim_policy: Some((if self.retain { RETAIN } else { DELETE }).to_owned()),
            volume_binding_mode: Some(mode.to_owned()),
            allow_volume_expansion: Some(true),
            ..StorageClass::default()
        }
    }
}

/// Returns what happened, in kubectl's words.
async fn store(
    session: &Session,
    mut class: StorageClass,
    existing: Option<&StorageClass>,
    replace: bool,
) -> Result<&'static str, Failure> {
    let Some(existing) = existing else {
        session.client.create(class).await?;
        return Ok("created");
    };
    if (StorageClass { metadata: class.metadata.clone(), ..existing.clone() }) == class {
        return Ok("unchanged");
    }
    if !replace {
        let name = existing.name();
        return Err(Failure::Failed(format!(
            "storage class {name} exists with other settings; see {}, or add --replace",
            Command::new("kubectl describe storageclass").arg(name)
        )));
    }
    // A class is immutable. Its labels and annotations, which say whether it is the default, carry over.
    let metadata = class.metadata.get_or_insert_default();
    metadata.labels.clone_from(&existing.meta().labels);
    metadata.annotations.clone_from(&existing.meta().annotations);
    session.delete(existing, "Background").await?;
    let created = session.client.create(class).await;
    created.map_err(|error| Failure::from(error).and("the old class has been deleted; run the command again"))?;
    Ok("replaced")
}

/// Sets the new default first, so that the cluster is never without one.
async fn make_default(session: &Session, name: &str, existing: &[StorageClass]) -> Result<(), client::Error> {
    let set = |class: &mut StorageClass| {
        let annotations = &mut class.metadata.get_or_insert_default().annotations;
        annotations.insert(DEFAULT_CLASS.to_owned(), "true".to_owned()).as_deref() != Some("true")
    };
    session.change(name, false, set).await?;
    let unset = |class: &mut StorageClass| {
        class
            .metadata
            .get_or_insert_default()
            .annotations
            .retain(|key, _| !key.ends_with("kubernetes.io/is-default-class"));
        true
    };
    for old in existing.iter().filter(|class| class.name() != name && volumes::is_default(class)) {
        session.change(old.name(), false, unset).await?;
        println!("{} is no longer the default", name::reference::<StorageClass>(old.name()));
    }
    Ok(())
}

/// Creates the marker if this machine has the directory, and otherwise says how to.
fn mark_shared_root(root: &Path) {
    let marker = root.join(SHARED_ROOT_MARKER);
    match std::fs::File::create_new(&marker).and_then(|file| file.sync_all()) {
        Ok(()) => println!("created {}", marker.display()),
        Err(_) if marker.exists() => {}
        Err(error) => warn(&[format!(
            "cannot create {} on this machine: {error}; Pods wait until you create that file on a node that has the file \
             system mounted",
            marker.display()
        )]),
    }
}
