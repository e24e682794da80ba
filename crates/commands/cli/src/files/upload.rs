//! Hashes local files and stdin, and sends them. Each `--upload` is a bundle, so that unchanged data is stored once while the
//! code beside it changes.

pub mod python;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use api::files::STDIN_FILE;
use api::text::printable;
use exit_code::Failure;
use file_tree::{Archive, Kind, Limits};
use proto::raftsman_v1::BeginBundleRequest;
use transfer::{Source, Transfer, Uploaded};

use super::ignore::Pattern;
use super::paths::{Upload, WORK};
use super::progress::{Meter, count, size};
use super::scan::{self, Selection};
use super::{make, remote};
use crate::workload::delivery::report;

/// How often an upload starts again because a file has changed.
const REREADS_MAX: u32 = 3;
const REREAD_DELAY: Duration = Duration::from_millis(200);
/// The API's limit.
const NAME_BYTES_MAX: usize = 128;

/// Where bundles go. A dry run has none.
#[derive(Clone, Copy)]
pub struct Target<'a> {
    pub transfer: &'a Transfer,
    pub namespace: &'a str,
}

impl Target<'_> {
    pub(super) async fn send(self, source: &Source, name: &str) -> Result<Uploaded, transfer::Error> {
        let name = api::meta::cut(&printable(name), NAME_BYTES_MAX).to_owned();
        let meter = Meter::new(&format!("Uploading {name}"), Some(source.bytes()));
        let request = BeginBundleRequest { namespace: self.namespace.to_owned(), name, ..Default::default() };
        self.transfer.with_progress(meter.follow(true)).upload(source, request).await
    }
}

pub fn pattern(text: &str) -> Result<Pattern, &'static str> {
    Pattern::parse(text.as_bytes()).ok_or("expected a pattern as in .gitignore, such as '*.csv' or data/")
}

pub fn select(arguments: &[OsString], excluded: &[Pattern], collected: &[String]) -> Result<Selection, Failure> {
    if arguments.len() > api::files::UPLOADS_MAX {
        let limit = api::files::UPLOADS_MAX;
        return Err(Failure::Usage(format!("at most {limit} paths can be uploaded; upload their directory instead")));
    }
    let cwd = std::env::current_dir().unwrap_or_default();
    let resolve = |argument: &OsString| {
        Upload::resolve(argument, &cwd).map_err(|error| Failure::Usage(format!("cannot upload {argument:?}: {error}")))
    };
    let uploads = arguments.iter().map(resolve).collect::<Result<_, _>>()?;
    Ok(Selection {
        uploads,
        excluded: excluded.to_vec(),
        collected: collected.to_vec(),
        cwd,
        limits: Limits::BUNDLE,
        follows_links: false,
    })
}

/// Returns the digests. Nothing is sent until every file has been read once. Without a target, the files are listed.
pub async fn files(selection: &Selection, target: Option<Target<'_>>) -> Result<Vec<String>, Failure> {
    let mut all = Vec::new();
    for upload in &selection.uploads {
        all.push(Hashed::new(selection, upload, 0).await?);
    }
    all.iter().flat_map(|hashed| &hashed.skipped).for_each(|line| report("raftsman", line));
    let mut warnings: BTreeSet<String> = all.iter().flat_map(|hashed| hashed.warnings.clone()).collect();
    warnings.extend(make::warning(all.iter().flat_map(Hashed::files), all.iter().any(|hashed| hashed.has_untracked)));
    warnings.iter().for_each(|line| report("Warning", line));
    for (position, pattern) in selection.excluded.iter().enumerate() {
        if !all.iter().any(|hashed| hashed.used_patterns.contains(&position)) {
            report("Warning", &format!("--exclude {:?} has no effect", pattern.text));
        }
    }
    let mut digests = Vec::new();
    for (upload, mut hashed) in selection.uploads.iter().zip(all) {
        match target {
            Some(target) => hashed.send(selection, upload, target).await?,
            None => hashed.list(upload),
        }
        digests.push(hashed.source.digest());
    }
    Ok(digests)
}

struct Hashed {
    archive: Arc<Archive>,
    source: Source,
    skipped: Vec<String>,
    used_patterns: BTreeSet<usize>,
    warnings: BTreeSet<String>,
    has_untracked: bool,
    rereads: u32,
}

impl Hashed {
    async fn new(selection: &Selection, upload: &Upload, mut rereads: u32) -> Result<Hashed, Failure> {
        loop {
            let error = match selection.scan(upload) {
                Ok(scan) => {
                    let skipped = scan.skipped();
                    let scan::Scan { archive, used_patterns, warnings, has_untracked, .. } = scan;
                    let archive = Arc::new(archive);
                    let meter = Meter::new(&format!("Reading {}", upload.path.display()), Some(archive.bytes()));
                    match Source::from_archive(archive.clone(), &|bytes| meter.advance(bytes)).await {
                        Ok(source) => {
                            return Ok(Hashed {
                                archive,
                                source,
                                skipped,
                                used_patterns,
                                warnings,
                                has_untracked,
                                rereads,
                            });
                        }
                        Err(error) => error,
                    }
                }
                Err(scan::Error::Tree(error)) => error.into(),
                Err(error) => return Err(Failure::Failed(format!("cannot upload {:?}: {error}", upload.path))),
            };
            rereads = allow_reread(error, rereads).await?;
        }
    }

    async fn send(&mut self, selection: &Selection, upload: &Upload, target: Target<'_>) -> Result<(), Failure> {
        let name = upload.root.source.file_name().unwrap_or_default().to_string_lossy();
        let sent = loop {
            match target.send(&self.source, &name).await {
                Ok(uploaded) => break uploaded.sent,
                Err(error) => *self = Hashed::new(selection, upload, allow_reread(error, self.rereads).await?).await?,
            }
        };
        let saved = match sent {
            0 => ", already stored".to_owned(),
            _ if sent < self.source.bytes() / 10 * 9 => format!(", {} sent", size(sent)),
            _ => String::new(),
        };
        report("raftsman", &format!("uploaded {}{saved}", self.describe(upload)));
        Ok(())
    }

    fn files(&self) -> impl Iterator<Item = &file_tree::Entry> {
        self.archive.entries().iter().filter(|entry| entry.kind != Kind::Directory)
    }

    fn list(&self, upload: &Upload) {
        for entry in self.files() {
            eprintln!("{:>10}  {}", size(entry.size), printable(&entry.name.to_string_lossy()));
        }
        report("raftsman", &format!("would upload {} (dry run)", self.describe(upload)));
    }

    fn describe(&self, upload: &Upload) -> String {
        let (files, bytes) = (count(self.files().count(), "file"), size(self.files().map(|entry| entry.size).sum()));
        let destination: std::path::PathBuf = Path::new(WORK).iter().chain(&upload.root.name).collect();
        format!("{} as {}: {files}, {bytes}", upload.path.display(), destination.display())
    }
}

/// Returns the new count if the files may be read again after this error.
async fn allow_reread(error: transfer::Error, rereads: u32) -> Result<u32, Failure> {
    let transfer::Error::Tree(error) = error else { return Err(remote::failure(error)) };
    let advice = match matches!(error, file_tree::Error::Changed(_)) || error.is_missing() {
        true if rereads < REREADS_MAX => {
            tokio::time::sleep(REREAD_DELAY).await;
            return Ok(rereads + 1);
        }
        true => "stop the program that keeps writing it, or skip it with --exclude",
        false => "to upload the rest, skip it with --exclude",
    };
    Err(Failure::failed(error).and(advice))
}

/// Returns the digest. The input is kept in an unnamed temporary file, because it is hashed before it is sent.
pub async fn stdin(target: Option<Target<'_>>) -> Result<String, Failure> {
    if std::io::IsTerminal::is_terminal(&std::io::stdin()) {
        return Err(Failure::Usage("-i reads a pipe or a file, but stdin is a terminal".to_owned()));
    }
    let spooled = threads::blocking(|| {
        let file = tempfile::tempfile().map_err(file_tree::Error::Archive)?;
        file_tree::wrap_stream(std::io::stdin().lock(), STDIN_FILE, &file, Limits::BUNDLE).map(|()| file)
    });
    let file = spooled.await.map_err(Failure::failed)?.map_err(|error| match error {
        file_tree::Error::TooLarge(limit) => Failure::Failed(format!("stdin exceeds the limit of {}", size(limit))),
        file_tree::Error::Archive(error) => {
            Failure::Failed(format!("cannot keep stdin in {:?}: {error}; set TMPDIR", std::env::temp_dir()))
        }
        error => Failure::failed(error),
    })?;
    let source = Source::from_open_tar(file).await.map_err(remote::failure)?;
    if let Some(target) = target {
        target.send(&source, STDIN_FILE).await.map_err(remote::failure)?;
    }
    Ok(source.digest())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_file_that_keeps_changing_is_read_again_three_times() {
        let changed = || file_tree::Error::Changed("train.log".into()).into();
        assert_eq!(allow_reread(changed(), 2).await.unwrap(), 3);
        let failure = allow_reread(changed(), 3).await.unwrap_err().to_string();
        assert!(failure.starts_with("\"train.log\" changed while it was read; stop the program"), "{failure}");
    }
}
