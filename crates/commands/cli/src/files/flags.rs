//! `--upload`, `--collect`, `--checkpoint` and `--no-inputs` of `job run` and `cron create`.

use std::ffi::OsString;
use std::path::Path;

use api::kind::Kind;
use exit_code::Failure;
use file_tree::{Attributes, Limits, Writer};
use serde_json::{Value, json};

use super::ignore::Pattern;
use super::paths::{self, WORK};
use super::remote;
use super::upload::{self, Target};
use crate::connection::{Connection, Session};
use crate::workload::delivery::{self, Draft, DryRun, job_spec, report};
use crate::workload::python::{self, push};
use crate::workload::sweep::Sweep;
use crate::workload::{heading, mistakes};

const VOLUME: &str = "work";

#[derive(Debug, clap::Args)]
pub struct FileArgs {
    /// Copy a local file or directory into /work. That becomes the default working directory. Obeys .raftsmanignore, or else
    /// Git's ignore rules. Repeatable
    #[arg(long, value_name = "PATH[:DEST]", help_heading = heading::FILES)]
    upload: Vec<OsString>,
    /// Do not upload what matches this .gitignore pattern. Repeatable
    #[arg(long, value_name = "PATTERN", requires = "upload", value_parser = upload::pattern)]
    #[arg(help_heading = heading::FILES)]
    exclude: Vec<Pattern>,
    /// Upload the targets of symlinks that point outside the uploads
    #[arg(long, requires = "upload", help_heading = heading::FILES)]
    follow_links: bool,
    /// Keep this path under /work for `job download`. Dependent Jobs get it too. With a trailing slash, it starts as a directory.
    /// Repeatable
    #[arg(long, value_name = "PATH", value_parser = paths::collected, help_heading = heading::FILES)]
    collect: Vec<String>,
    /// Store this directory under /work while the task runs and when it stops, and start the task's next attempt with it,
    /// also in `job retry`. A preemption then uses no retry
    #[arg(long, value_name = "DIR", value_parser = paths::collected, help_heading = heading::FILES)]
    checkpoint: Option<String>,
    /// Continue a task that exits with this code, without using a retry, if it has changed its checkpoint
    #[arg(long, value_name = "CODE", requires = "checkpoint", help_heading = heading::FILES)]
    #[arg(value_parser = clap::value_parser!(u8).range(1..))]
    checkpoint_exit_code: Option<u8>,
    /// How often --checkpoint-exit-code continues each task, and how often it continues past its queue's run time
    /// limit. At most 10000 [default: 100]
    #[arg(long, value_name = "N", requires = "checkpoint", help_heading = heading::FILES)]
    #[arg(value_parser = clap::value_parser!(i32).range(1..=i64::from(api::checkpoint::CONTINUATIONS_MAX)))]
    max_continuations: Option<i32>,
    /// Do not mount the results of the Jobs in --after at /inputs/NAME
    #[arg(long, requires = "after", help_heading = heading::FILES)]
    no_inputs: bool,
}

/// What only one of the two commands has.
#[derive(Clone, Copy)]
pub struct Extra {
    pub with_stdin: bool,
    pub may_exist: bool,
}

impl FileArgs {
    /// Adds the files to a Job or CronJob that has passed all other checks, and uploads them unless this is a dry run.
    pub async fn attach<K: Kind>(
        &self,
        draft: Draft<K>,
        sweep: &Sweep,
        Extra { with_stdin, may_exist }: Extra,
        dry_run: DryRun,
        connection: &Connection,
    ) -> Result<Draft<K>, Failure> {
        let mut manifest = draft.manifest;
        self.declare(job_spec(&mut manifest))?;
        super::replace::remember(&mut manifest, &self.upload, &self.exclude);
        let selection = upload::select(&self.upload, &self.exclude, &self.stored_paths())?;
        let selection = selection.following_links(self.follow_links);
        let pod = &mut job_spec(&mut manifest)["template"]["spec"];
        upload::python::locate(&selection, pod)?;
        let roots = Vec::from_iter(selection.uploads.iter().map(|upload| &*upload.root));
        delivery::warn(&mistakes::in_scripts(pod, &roots));
        let mut draft = Draft::<K>::new(manifest, connection)?;
        let table = sweep.encode()?;
        sweep.preview(dry_run);
        if !self.has_volume() && !with_stdin && table.is_empty() {
            return Ok(draft);
        }
        let mut remote = None;
        if dry_run != DryRun::Client {
            let session = connection.open()?;
            let transfer = remote::connect(&session).await?;
            Self::check(&draft, may_exist, &session).await?;
            super::rows::check_chain(&session, &mut draft.manifest, sweep).await?;
            remote = (dry_run == DryRun::None).then_some((transfer, session.namespace));
        }
        let target = remote.as_ref().map(|(transfer, namespace)| Target { transfer, namespace });
        let digests = upload::files(&selection, target).await?;
        if dry_run == DryRun::Server {
            if with_stdin || !table.is_empty() || !digests.is_empty() {
                report(
                    "Warning",
                    "the printed object has no uploads, because the server accepts only those that it has",
                );
            }
            return Ok(draft);
        }
        let mut manifest = draft.manifest;
        let pod = &mut job_spec(&mut manifest)["template"]["spec"];
        if let Some(files) = files_source(pod).filter(|_| !digests.is_empty()) {
            files["uploads"] = json!(last_of_each(&digests));
        }
        if with_stdin {
            pod["containers"][0]["stdinUpload"] = json!(upload::stdin(target).await?);
        }
        if !table.is_empty() {
            pod["containers"][0]["envUpload"] = json!(upload_table(table, target).await?);
        }
        Draft::new(manifest, connection)
    }

    fn has_volume(&self) -> bool {
        !self.upload.is_empty() || !self.stored_paths().is_empty()
    }

    fn stored_paths(&self) -> Vec<String> {
        self.collect.iter().chain(&self.checkpoint).cloned().collect()
    }

    /// The volume's source, without its uploads.
    fn source(&self) -> Value {
        let mut files =
            if self.collect.is_empty() { json!({}) } else { json!({"collect": last_of_each(&self.collect)}) };
        let Some(path) = &self.checkpoint else { return files };
        if !path.ends_with('/') && Path::new(path).extension().is_some() {
            report(
                "Warning",
                &format!("--checkpoint makes {path} a directory: the command must write its files into it"),
            );
        }
        files["checkpoint"] = json!({"path": path});
        if let Some(code) = self.checkpoint_exit_code {
            files["checkpoint"]["exitCode"] = json!(code);
        }
        if let Some(count) = self.max_continuations {
            files["checkpoint"]["maxContinuations"] = json!(count);
        }
        files
    }

    /// Adds everything but the digests to a Job's spec.
    fn declare(&self, spec: &mut Value) -> Result<(), Failure> {
        if self.no_inputs {
            spec["dependsOn"].as_array_mut().into_iter().flatten().for_each(|entry| entry["files"] = json!(false));
        }
        if !self.has_volume() {
            return Ok(());
        }
        let has_terminal = spec["template"]["spec"]["containers"][0]["tty"] == true;
        // The Python executor has an option of its own.
        let resumes = self.checkpoint.as_deref().is_some_and(|path| !api::checkpoint::is_executor(path));
        if resumes && !has_terminal && spec["requeueLimit"].is_null() {
            spec["requeueLimit"] = json!(api::requeue::LIMIT_DEFAULT);
        }
        if self.checkpoint.is_some() && !spec["scheduling"].is_null() {
            spec["template"]["metadata"]["annotations"][api::checkpoint::SHARED_ANNOTATION] = json!("true");
        }
        let pod = &mut spec["template"]["spec"];
        push(&mut pod["volumes"], json!({"name": VOLUME, "files": self.source()}));
        let is_timed = pod.get("runDeadlineSeconds").is_some();
        let container = &mut pod["containers"][0];
        for mount in
            container["volumeMounts"].as_array().into_iter().flatten().filter_map(|it| it["mountPath"].as_str())
        {
            let Ok(hidden) = Path::new(mount).strip_prefix(WORK) else { continue };
            if hidden.as_os_str().is_empty()
                || self.stored_paths().iter().any(|path| Path::new(path).starts_with(hidden))
            {
                return Err(Failure::Usage(format!(
                    "the volume at {mount} would hide the files of --upload, --collect or --checkpoint; mount it elsewhere"
                )));
            }
        }
        push(&mut container["volumeMounts"], json!({"name": VOLUME, "mountPath": WORK}));
        let command = python::user_command(container);
        if self.checkpoint_exit_code.is_some() && is_timed && mistakes::hides_signals(&command) {
            report(
                "Warning",
                "at --task-timeout the shell is stopped too, and does not pass on --checkpoint-exit-code; \
                 put `exec` before the last command, as in sh -c 'SETUP && exec PROGRAM'",
            );
        }
        let directory = container["workingDir"].as_str().unwrap_or(WORK).to_owned();
        for (flag, path) in [("--collect", self.collect.first()), ("--checkpoint", self.checkpoint.as_ref())] {
            if let Some(path) = path.filter(|path| !Path::new(WORK).join(path).starts_with(&directory)) {
                report(
                    "Warning",
                    &format!("{flag} does not follow --workdir: the command must write to {WORK}/{path}"),
                );
            }
        }
        container["workingDir"] = json!(directory);
        Ok(())
    }

    /// A name that is taken, or a missing permission, should not be found after a long upload.
    async fn check<K: Kind>(draft: &Draft<K>, may_exist: bool, session: &Session) -> Result<(), Failure> {
        match session.client.create_with_warnings(draft.in_namespace(&session.namespace), true).await {
            Ok(_) => Ok(()),
            Err(error) if may_exist && error.is_already_exists() => Ok(()),
            // This words the error. On success it would print the warnings, which the real request prints too.
            Err(_) => draft.create(session, true).await.map(drop),
        }
    }
}

/// Returns the digest of a sweep's table.
pub(super) async fn upload_table(files: Vec<(String, Vec<u8>)>, target: Option<Target<'_>>) -> Result<String, Failure> {
    let pack = || -> std::io::Result<std::fs::File> {
        let (directory, archive) = (tempfile::tempdir()?, tempfile::tempfile()?);
        files.into_iter().try_for_each(|(name, contents)| std::fs::write(directory.path().join(name), contents))?;
        let mut writer = Writer::new(&archive, Attributes::Normalized, Limits::BUNDLE);
        writer.append(directory.path(), Path::new("")).and_then(|()| writer.finish()).map_err(std::io::Error::other)?;
        Ok(archive)
    };
    let archive = pack().map_err(|error| {
        Failure::Failed(format!("cannot write the sweep's table in {:?}: {error}; set TMPDIR", std::env::temp_dir()))
    })?;
    let source = transfer::Source::from_open_tar(archive).await.map_err(remote::failure)?;
    if let Some(target) = target {
        target.send(&source, "parameters").await.map_err(remote::failure)?;
    }
    Ok(source.digest())
}

fn files_source(pod: &mut Value) -> Option<&mut Value> {
    pod.get_mut("volumes")?.as_array_mut()?.iter_mut().find_map(|volume| volume.get_mut("files"))
}

fn last_of_each(items: &[String]) -> Vec<&String> {
    items.iter().enumerate().filter(|(at, item)| !items[at + 1..].contains(item)).map(|(_, item)| item).collect()
}
