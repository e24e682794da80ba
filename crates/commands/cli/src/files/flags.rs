//! `--upload`, `--collect` and `--no-inputs` of `job run` and `cron create`.

use std::ffi::OsString;
use std::path::Path;

use api::kind::Kind;
use exit_code::Failure;
use serde_json::{Value, json};

use super::ignore::Pattern;
use super::paths::{self, WORK};
use super::remote;
use super::upload::{self, Target};
use crate::connection::{Connection, Session};
use crate::workload::delivery::{self, Draft, DryRun, report};
use crate::workload::heading;

const VOLUME: &str = "work";

#[derive(Debug, clap::Args)]
pub struct FileArgs {
    /// Copy a local file or directory into /work, which becomes the default working directory. Obeys .raftsmanignore, or
    /// else .gitignore. Repeatable
    #[arg(long, value_name = "PATH[:DEST]", help_heading = heading::FILES)]
    upload: Vec<OsString>,
    /// Do not upload what matches this .gitignore pattern. Repeatable
    #[arg(long, value_name = "PATTERN", requires = "upload", value_parser = upload::pattern)]
    #[arg(help_heading = heading::FILES)]
    exclude: Vec<Pattern>,
    /// Keep this path under /work for `job download` and for dependent Jobs. With a trailing slash, it starts as a
    /// directory. Repeatable
    #[arg(long, value_name = "PATH", value_parser = paths::collected, help_heading = heading::FILES)]
    collect: Vec<String>,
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
        Extra { with_stdin, may_exist }: Extra,
        dry_run: DryRun,
        connection: &Connection,
    ) -> Result<Draft<K>, Failure> {
        let mut manifest = draft.manifest;
        self.declare(job_spec(&mut manifest))?;
        let draft = Draft::<K>::new(manifest, connection)?;
        if !self.has_volume() && !with_stdin {
            return Ok(draft);
        }
        let selection = upload::select(&self.upload, &self.exclude, &self.collect)?;
        let mut remote = None;
        if dry_run != DryRun::Client {
            let session = connection.open()?;
            let transfer = remote::connect(&session).await?;
            self.check(&draft, may_exist, &session).await?;
            remote = (dry_run == DryRun::None).then_some((transfer, session.namespace));
        }
        let target = remote.as_ref().map(|(transfer, namespace)| Target { transfer, namespace });
        let digests = upload::files(&selection, target).await?;
        if dry_run == DryRun::Server {
            if with_stdin || !digests.is_empty() {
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
        Draft::new(manifest, connection)
    }

    fn has_volume(&self) -> bool {
        !self.upload.is_empty() || !self.collect.is_empty()
    }

    /// Adds everything but the digests to a Job's spec.
    fn declare(&self, spec: &mut Value) -> Result<(), Failure> {
        if self.no_inputs {
            spec["dependsOn"].as_array_mut().into_iter().flatten().for_each(|entry| entry["files"] = json!(false));
        }
        if !self.has_volume() {
            return Ok(());
        }
        let pod = &mut spec["template"]["spec"];
        let files = if self.collect.is_empty() { json!({}) } else { json!({"collect": last_of_each(&self.collect)}) };
        push(&mut pod["volumes"], json!({"name": VOLUME, "files": files}));
        let container = &mut pod["containers"][0];
        for mount in
            container["volumeMounts"].as_array().into_iter().flatten().filter_map(|it| it["mountPath"].as_str())
        {
            let Ok(hidden) = Path::new(mount).strip_prefix(WORK) else { continue };
            if hidden.as_os_str().is_empty() || self.collect.iter().any(|path| Path::new(path).starts_with(hidden)) {
                return Err(Failure::Usage(format!(
                    "the volume at {mount} would hide the files of --upload or --collect; mount it elsewhere"
                )));
            }
        }
        push(&mut container["volumeMounts"], json!({"name": VOLUME, "mountPath": WORK}));
        match (container["workingDir"].as_str(), self.collect.first()) {
            (None, _) => container["workingDir"] = json!(WORK),
            (Some(directory), Some(path)) if !Path::new(WORK).join(path).starts_with(directory) => {
                report(
                    "Warning",
                    &format!("--collect does not follow --workdir: the command must write to {WORK}/{path}"),
                );
            }
            _ => {}
        }
        Ok(())
    }

    /// A name that is taken, or a missing permission, should not be found after a long upload.
    async fn check<K: Kind>(&self, draft: &Draft<K>, may_exist: bool, session: &Session) -> Result<(), Failure> {
        let accepted = match session.client.create_with_warnings(draft.in_namespace(&session.namespace), true).await {
            Ok((accepted, _)) => accepted,
            Err(error) if may_exist && error.is_already_exists() => return Ok(()),
            // This words the error. On success it would print the warnings, which the real request prints too.
            Err(_) => draft.create(session, true).await?,
        };
        let is_kept = files_source(&mut job_spec(&mut delivery::to_value(&accepted))["template"]["spec"]).is_some();
        if self.has_volume() && !is_kept { Err(remote::unsupported()) } else { Ok(()) }
    }
}

fn job_spec(manifest: &mut Value) -> &mut Value {
    if manifest["kind"] == "CronJob" { &mut manifest["spec"]["jobTemplate"]["spec"] } else { &mut manifest["spec"] }
}

fn files_source(pod: &mut Value) -> Option<&mut Value> {
    pod.get_mut("volumes")?.as_array_mut()?.iter_mut().find_map(|volume| volume.get_mut("files"))
}

fn push(list: &mut Value, item: Value) {
    *list = list.as_array().into_iter().flatten().cloned().chain([item]).collect();
}

fn last_of_each(items: &[String]) -> Vec<&String> {
    items.iter().enumerate().filter(|(at, item)| !items[at + 1..].contains(item)).map(|(_, item)| item).collect()
}
