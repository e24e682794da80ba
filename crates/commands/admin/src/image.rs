//! `raftsman image list|pull|import|remove`: the images on this node. The agent may run meanwhile, or not.

use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;

use api::duration;
use chrono::{DateTime, Utc};
use clap::{Args, Subcommand};
use cli::print::{self, Format, Output, Table};
use data_dir::default_data_dir;
use data_dir::owner::Owner;
use exit_code::Failure;
use images::credentials::Keyring;
use images::name::Name;
use images::{Images, Listed, Target};
use indicatif::DecimalBytes;
use serde_json::json;
use server::RegistryArgs;
use tempfile::NamedTempFile;

use crate::runtime_binary::RuntimeBinary;

/// Where agents keep their data: as a service of systemd, and by default.
const USUAL: [&str; 2] = ["/var/lib/raftsman-agent", "/var/lib/raftsman"];

#[derive(Debug, Subcommand)]
pub enum ImageCommand {
    /// List the images on this node
    #[command(after_help = "Example:\n  raftsman image list")]
    List(ListArgs),
    /// Pull an image to this node ahead of the Pods that use it
    #[command(after_help = "Example:\n  raftsman image pull python:3.12-slim")]
    Pull(PullArgs),
    /// Import images from a `docker save` archive or an OCI archive
    ///
    /// The node keeps them until `image remove`, even on a full disk.
    #[command(after_help = "Example:\n  docker save my-job:1 > my-job.tar; raftsman image import my-job.tar")]
    Import(ImportArgs),
    /// Remove images that no container uses
    #[command(after_help = "Example:\n  raftsman image remove python:3.12-slim")]
    Remove(RemoveArgs),
}

#[derive(Debug, Args)]
pub struct Node {
    /// Data directory of this node's agent [default: the first of /var/lib/raftsman-agent, /var/lib/raftsman and the
    /// `raftsman dev` data directory that contains agent data]
    #[arg(long, value_name = "DIR", env = "RAFTSMAN_DATA_DIR")]
    data_dir: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct ListArgs {
    #[command(flatten)]
    node: Node,
    #[command(flatten)]
    output: Output,
}

#[derive(Debug, Args)]
pub struct PullArgs {
    #[command(flatten)]
    node: Node,
    #[command(flatten)]
    registries: RegistryArgs,
    /// Image reference, as in a Pod spec: [REGISTRY/]REPOSITORY[:TAG][@DIGEST]
    #[arg(value_parser = Name::parse)]
    name: Name,
}

#[derive(Debug, Args)]
pub struct ImportArgs {
    #[command(flatten)]
    node: Node,
    /// Path to the tar archive, optionally compressed with gzip or zstd
    file: PathBuf,
    /// Name to give the image; the archive must contain exactly one [default: the names in the archive]
    #[arg(long, value_parser = Name::parse)]
    name: Option<Name>,
}

#[derive(Debug, Args)]
pub struct RemoveArgs {
    #[command(flatten)]
    node: Node,
    /// Names or IDs of the images to remove, as shown by `image list`
    #[arg(required = true, value_parser = Target::parse)]
    names: Vec<Target>,
}

impl Node {
    /// The agent's part of the data directory. Root becomes the user of a rootless agent, which unpacks layers differently.
    fn agent(self) -> Result<PathBuf, Failure> {
        // That of the service comes first: where there is one, it runs the node.
        let usual = USUAL.map(PathBuf::from).into_iter().chain(default_data_dir().ok()).collect();
        let agent = self.data_dir.map_or_else(|| with_agent(usual), Ok)?.join("agent");
        agent::directory::check_format(&agent).map_err(Failure::failed)?;
        if let Some(owner) = Owner::other_than_root(&agent) {
            eprintln!("Running as user {}, who owns {}.", owner.uid, agent.display());
            owner.switch_to()?;
        }
        Ok(agent)
    }

    /// Creates what is missing, so that images can be added before the agent's first start.
    fn open(self, registries: RegistryArgs, runtime: RuntimeBinary) -> Result<Arc<Images>, Failure> {
        Images::open(registries.settings(&self.agent()?, Vec::new(), runtime()?)?)
            .map(Arc::new)
            .map_err(Failure::Failed)
    }

    /// Creates nothing. `None`: the data directory has no images yet.
    fn open_existing(self, runtime: RuntimeBinary) -> Result<Option<Images>, Failure> {
        if let Some(missing) = self.data_dir.as_ref().filter(|directory| !directory.is_dir()) {
            return Err(Failure::Failed(format!("--data-dir {}: no such directory", missing.display())));
        }
        let settings = RegistryArgs::default().settings(&self.agent()?, Vec::new(), runtime()?)?;
        match std::fs::metadata(&settings.folder) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            _ => Images::open(settings).map(Some).map_err(Failure::Failed),
        }
    }
}

/// The first of the folders in which an agent keeps its data.
fn with_agent(folders: Vec<PathBuf>) -> Result<PathBuf, Failure> {
    let tried: Vec<_> = folders.iter().map(|folder| folder.display().to_string()).collect();
    let found = folders.into_iter().find(|folder| folder.join("agent").is_dir());
    found.ok_or_else(|| {
        Failure::Failed(format!(
            "no agent data found in {}; specify the agent's data directory with --data-dir",
            tried.join(" or ")
        ))
    })
}

impl ImageCommand {
    /// Runs the command to its end.
    pub fn run(self, runtime: RuntimeBinary) -> Result<(), Failure> {
        cli::dispatch::block_on(run(self, runtime))
    }
}

async fn run(command: ImageCommand, runtime: RuntimeBinary) -> Result<(), Failure> {
    match command {
        ImageCommand::List(args) => list(args, runtime),
        ImageCommand::Pull(args) => {
            let images = args.node.open(args.registries, runtime)?;
            let pulled = images.pull(&args.name, &Keyring::default()).await;
            let pulled = pulled.map_err(|problem| Failure::Failed(format!("{}: {problem}", args.name)))?;
            eprintln!("{} in {:.1} s", DecimalBytes(pulled.bytes), pulled.took.as_secs_f64());
            println!("{}", args.name);
            Ok(())
        }
        ImageCommand::Import(args) => {
            let archive = args.file.is_file().then(|| File::open(&args.file).ok()).flatten();
            let images = args.node.open(RegistryArgs::default(), runtime)?;
            // The agent's user may be unable to open what root could.
            let copy = archive.filter(|_| File::open(&args.file).is_err()).map(temporary_copy).transpose();
            let copy = copy
                .map_err(|error| Failure::Failed(format!("cannot copy {} to TMPDIR: {error}", args.file.display())))?;
            let path = copy.as_ref().map_or(args.file.as_path(), NamedTempFile::path);
            let names = images.import(path, args.name.as_ref()).await;
            let names = names.map_err(|problem| Failure::Failed(format!("{}: {problem}", args.file.display())))?;
            names.iter().for_each(|name| println!("{name}"));
            Ok(())
        }
        ImageCommand::Remove(args) => {
            let images = args.node.open_existing(runtime)?;
            if let Some(images) = images.as_ref().filter(|_| args.names.len() > 1) {
                let known = images.list().map_err(Failure::failed)?;
                let is_known = |name: &Target| known.iter().any(|image| name.matches(&image.id, &image.names[..]));
                if let Some(name) = args.names.iter().find(|name| !is_known(name)) {
                    return Err(Failure::Failed(format!("image {name} not found; nothing was removed")));
                }
            }
            let remove = |name| images.as_ref().ok_or_else(|| format!("image {name} not found"))?.remove(name);
            args.names.iter().try_for_each(remove).map_err(Failure::Failed)
        }
    }
}

fn temporary_copy(mut file: File) -> std::io::Result<NamedTempFile> {
    let mut copy = NamedTempFile::new()?;
    std::io::copy(&mut file, &mut copy).map(|_| copy)
}

fn list(args: ListArgs, runtime: RuntimeBinary) -> Result<(), Failure> {
    let images = args
        .node
        .open_existing(runtime)?
        .map_or_else(|| Ok(Vec::new()), |images| images.list())
        .map_err(Failure::failed)?;
    match args.output.output {
        format @ (Format::Json | Format::Yaml) => {
            let images: Vec<_> = images.iter().map(as_json).collect();
            print::value(&json!({ "images": images }), format)?;
        }
        Format::Name => images.iter().flat_map(|image| &image.names).for_each(|name| println!("{name}")),
        Format::Table | Format::Wide if images.is_empty() => eprintln!("No images found."),
        format => print!("{}", table(&images, format == Format::Wide)),
    }
    Ok(())
}

fn as_json(image: &Listed) -> serde_json::Value {
    let last_used = DateTime::<Utc>::from(image.last_used).to_rfc3339_opts(chrono::SecondsFormat::Secs, true);
    json!({ "id": image.id, "names": image.names, "bytes": image.bytes, "lastUsed": last_used, "imported": image.is_imported })
}

/// One line a tag; names by digest only where they are all there is, or in the wide form.
fn table(images: &[Listed], wide: bool) -> String {
    const DIGITS_SHOWN: usize = 12;
    let mut table = Table::new(&["NAME", "IMAGE ID", "SIZE", "LAST USED", "SOURCE"]);
    for image in images {
        let tags = image.names.iter().filter(|name| wide || !name.contains('@'));
        let mut shown: Vec<&str> = tags.map(String::as_str).collect();
        if shown.is_empty() {
            shown.push(image.names.first().map_or("<none>", String::as_str));
        }
        for name in shown {
            let id = image.id.trim_start_matches("sha256:");
            table.row([
                name.to_owned(),
                if wide { image.id.clone() } else { id[..DIGITS_SHOWN.min(id.len())].to_owned() },
                DecimalBytes(image.bytes).to_string(),
                duration::human(Utc::now() - DateTime::<Utc>::from(image.last_used)),
                if image.is_imported { "imported" } else { "pulled" }.to_owned(),
            ]);
        }
    }
    table.render()
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn the_agent_is_looked_for_and_not_made_up() {
        let folder = tempfile::tempdir().unwrap();
        let folders = ["one", "two", "three"].map(|name| folder.path().join(name)).to_vec();
        let missing = with_agent(folders.clone()).unwrap_err().to_string();
        assert!(folders.iter().all(|folder| missing.contains(&folder.display().to_string())), "{missing}");
        for folder in &folders[1..] {
            std::fs::create_dir_all(folder.join("agent")).unwrap();
        }
        assert_eq!(with_agent(folders.clone()).unwrap(), folders[1]);
    }

    #[test]
    fn a_list_shows_tags_and_what_has_none() {
        let image = |names: &[&str]| Listed {
            id: format!("sha256:{}", "a".repeat(64)),
            names: names.iter().map(ToString::to_string).collect(),
            bytes: 1_500_000,
            last_used: SystemTime::now(),
            is_imported: names.is_empty(),
        };
        let text = table(&[image(&["a:1", "a:2", "a@sha256:1"]), image(&["b@sha256:2"]), image(&[])], false);
        let names: Vec<&str> = text.lines().skip(1).filter_map(|line| line.split(' ').next()).collect();
        assert_eq!(names, ["a:1", "a:2", "b@sha256:2", "<none>"]);
        assert!(text.contains("aaaaaaaaaaaa   1.50 MB"), "{text}");
        let sources: Vec<&str> = text.lines().filter_map(|line| line.split_whitespace().next_back()).collect();
        assert_eq!(sources, ["SOURCE", "pulled", "pulled", "pulled", "imported"]);
    }
}
