//! `raftsman volume cp`: streams a tar archive over exec, to or from a Pod that mounts the claim.

use std::ffi::OsString;
use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};

use exit_code::Failure;
use file_tree::{Attributes, Error, Limits, Modes, Options, Overwrite, Summary, Writer};

use super::mount::{Mount, Mounted};
use super::pipe;
use crate::connection::Connection;
use crate::files::progress::size;
use crate::pod_stream;
use crate::workload::delivery::report;
use crate::workload::user::{self, User};

#[derive(Debug, clap::Args)]
pub struct CopyArgs {
    /// A local path, or CLAIM:PATH
    source: OsString,
    /// CLAIM:PATH, or a local path
    dest: OsString,
    /// Overwrite existing files
    #[arg(short, long)]
    force: bool,
    /// Access the claim as this user, who then owns the new files [default: root, or 65534 in a restricted namespace]
    #[arg(short, long, value_name = "USER[:GROUP]", value_parser = user::parse)]
    user: Option<User>,
    /// Accepted as in cp. Directories are always copied.
    #[arg(short = 'r', long = "recursive", hide = true)]
    _recursive: bool,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, PartialEq)]
struct Remote<'a> {
    claim: &'a str,
    /// Relative to the claim's root, without `.` and `..`.
    path: String,
}

impl Remote<'_> {
    /// `None`: a local path. As for scp, one with a colon needs a slash before it.
    fn parse(text: &Path) -> Result<Option<Remote<'_>>, Failure> {
        let parts = text.to_str().and_then(|text| text.split_once(':'));
        let Some((claim, path)) = parts.filter(|(claim, _)| api::names::dns_subdomain(claim).is_empty()) else {
            return Ok(None);
        };
        let names: Vec<&str> = path.split('/').filter(|name| !["", "."].contains(name)).collect();
        if names.contains(&"..") {
            return Err(Failure::Usage(format!("{}: a path in a claim cannot contain ..", text.display())));
        }
        Ok(Some(Remote { claim, path: names.join("/") }))
    }

    fn in_pod(&self, mounted: &Mounted) -> String {
        format!("{}/{}", mounted.root, self.path).trim_end_matches('/').to_owned()
    }
}

pub async fn run(args: CopyArgs) -> Result<(), Failure> {
    let (source, dest) = (Path::new(&args.source), Path::new(&args.dest));
    if args.source.is_empty() || args.dest.is_empty() || args.dest == "-" {
        return Err(Failure::Usage("SOURCE and DEST must name files or directories".to_owned()));
    }
    let Summary { files, bytes, skipped, .. } = match (Remote::parse(source)?, Remote::parse(dest)?) {
        (None, Some(dest)) => upload(&args, source, &dest).await?,
        (Some(source), None) => download(&args, &source, dest).await?,
        _ => {
            return Err(Failure::Usage("exactly one of SOURCE and DEST must be CLAIM:PATH, such as data:/".to_owned()));
        }
    };
    for path in skipped {
        report("Warning", &format!("skipped {}, which is a FIFO, socket or device", path.display()));
    }
    println!("copied {files} file(s), {}", size(bytes));
    Ok(())
}

/// Whether it is written as a directory, even if none exists yet.
fn names_directory(dest: &OsString) -> bool {
    matches!(dest.as_encoded_bytes(), [.., b'/'] | [.., b'/', b'.'])
}

async fn upload(args: &CopyArgs, source: &Path, dest: &Remote<'_>) -> Result<Summary, Failure> {
    let resolved =
        fs::canonicalize(source).map_err(|error| Failure::Failed(format!("{}: {error}", source.display())))?;
    if !resolved.is_file() && !resolved.is_dir() {
        return Err(Failure::Failed(format!("{} is neither a regular file nor a directory", source.display())));
    }
    let work = async |mounted: &Mounted| {
        let mut name = PathBuf::from(&dest.path);
        if dest.path.is_empty() || names_directory(&args.dest) || is_directory(mounted, dest).await? {
            // As for cp, `DIR/.` means the directory's content.
            name.extend(source.file_name().filter(|_| !args.source.as_encoded_bytes().ends_with(b"/.")));
        }
        let mut command = vec!["tar-extract", &mounted.root];
        command.extend(args.force.then_some("--force"));
        let write = move |out| {
            let mut writer = Writer::new(out, Attributes::Preserved, Limits::NONE);
            writer.append(&resolved, &name)?;
            writer.finish()
        };
        pipe::send(mounted.exec(&command, true).await?, write).await.map_err(|failure| incomplete(args, failure))
    };
    Mount { claim: dest.claim, read_only: false, user: args.user }.during(&args.connection, work).await
}

/// An empty archive can be extracted only into an existing directory.
async fn is_directory(mounted: &Mounted, remote: &Remote<'_>) -> Result<bool, pod_stream::Error> {
    let (mut input, mut output) = mounted.exec(&["tar-extract", &remote.in_pod(mounted)], true).await?;
    input.write(&[0; 1024]).await;
    input.close().await;
    match output.next().await {
        Err(pod_stream::Error::Failed(_)) => Ok(false),
        ended => ended.map(|_| true),
    }
}

async fn download(args: &CopyArgs, source: &Remote<'_>, dest: &Path) -> Result<Summary, Failure> {
    let is_content = matches!(args.source.as_encoded_bytes(), [.., b'/' | b':', b'.']);
    let is_into = is_content || names_directory(&args.dest) || dest.is_dir();
    if !is_into && !args.force && dest.symlink_metadata().is_ok() {
        return Err(Failure::Failed(format!("{} already exists; add --force to overwrite it", dest.display())));
    }
    let overwrite = if args.force { Overwrite::Files } else { Overwrite::Never };
    let options = Options { modes: Modes::Preserved, overwrite, limits: Limits::NONE };
    let work = async |mounted: &Mounted| {
        let (path, dest) = (source.in_pod(mounted) + if is_content { "/." } else { "" }, dest.to_owned());
        let streams = mounted.exec(&["tar-create", &path], false).await?;
        let read = move |archive| match is_into {
            true => extract_into(archive, &dest, options),
            false => extract_as(archive, path.rsplit('/').next().unwrap_or_default(), &dest, options),
        };
        pipe::receive(streams, read).await.map_err(|failure| incomplete(args, failure))
    };
    Mount { claim: source.claim, read_only: true, user: args.user }.during(&args.connection, work).await
}

fn extract_into(archive: impl Read, directory: &Path, options: Options) -> Result<Summary, Error> {
    fs::create_dir_all(directory).map_err(|source| Error::Write { path: directory.to_owned(), source })?;
    file_tree::extract(archive, directory, options)
}

/// Extracts an archive whose `top` entry becomes `dest`.
fn extract_as(archive: impl Read, top: &str, dest: &Path, options: Options) -> Result<Summary, Error> {
    let staging = dest.with_file_name(format!(".raftsman-cp-{:08x}", rand::random::<u32>()));
    let result = extract_into(archive, &staging, options).and_then(|summary| {
        fs::rename(staging.join(top), dest)
            .map(|()| summary)
            .map_err(|source| Error::Write { path: dest.to_owned(), source })
    });
    fs::remove_dir_all(staging).ok();
    result
}

fn incomplete(args: &CopyArgs, failure: Failure) -> Failure {
    let is_conflict = !args.force && is_conflict(&failure.to_string());
    failure.and(if is_conflict {
        "the copy is incomplete; add --force to overwrite files"
    } else {
        "the copy is incomplete"
    })
}

/// Whether this is [`Error::Exists`]. The command in the Pod has the same exit code for other errors, so only its text tells.
fn is_conflict(message: &str) -> bool {
    let example = Error::Exists(PathBuf::new()).to_string();
    message.ends_with(example.strip_prefix('"').unwrap_or(&example))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_files_name_does_not_make_a_conflict() {
        let path = PathBuf::from("already exists");
        assert!(is_conflict(&format!("in the claim: {}", Error::Exists(path.clone()))));
        assert!(!is_conflict(&Error::Special(path).to_string()));
    }

    #[test]
    fn only_a_name_before_a_colon_is_a_claim() {
        let parse = |text: &'static str| Remote::parse(Path::new(text));
        for (text, path) in [("data:", ""), ("data:/", ""), ("data:/a//./b c:d/", "a/b c:d")] {
            assert_eq!(parse(text).unwrap(), Some(Remote { claim: "data", path: path.to_owned() }));
        }
        for text in ["data", "./data:a", "/a:b", ":a"] {
            assert_eq!(parse(text).unwrap(), None, "{text}");
        }
        assert!(parse("data:a/../..").is_err());
    }
}
