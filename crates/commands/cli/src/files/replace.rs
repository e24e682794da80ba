//! `--upload` of `job retry`.

use std::ffi::OsString;

use api::job_changes::{self, short_digest};
use api::meta::Object;
use api::why::failure::EXECUTOR_LABEL;
use api::{checkpoint, files};
use exit_code::Failure;
use file_tree::Root;
use proto::batch_v1::Job;
use proto::raftsman_v1::StoredFiles;

use super::ignore::Pattern;
use super::parameters::Table;
use super::upload::{self, Target};
use super::{remote, stored};
use crate::connection::Session;
use crate::workload::delivery::{self, report};
use crate::workload::mistakes;

#[derive(Debug, clap::Args)]
pub struct ReplaceArgs {
    /// Replace the Job's upload of this name, or add to its uploads. A new file or subdirectory goes on top of them. A digest
    /// from `job history` selects stored files. Repeatable
    #[arg(long, value_name = "PATH[:DEST]")]
    upload: Vec<OsString>,
    /// Do not upload what matches this .gitignore pattern, in addition to those of `job run`. Repeatable
    #[arg(long, value_name = "PATTERN", requires = "upload", value_parser = upload::pattern)]
    exclude: Vec<Pattern>,
    /// Upload the targets of symlinks that point outside the uploads
    #[arg(long, requires = "upload")]
    follow_links: bool,
}

impl ReplaceArgs {
    pub fn is_empty(&self) -> bool {
        self.upload.is_empty()
    }

    /// The local files, without what the Job stores or has excluded.
    fn select(&self, job: &Job) -> Result<super::scan::Selection, Failure> {
        let name = api::retry::known_as(job);
        let pod = job.spec.as_ref().and_then(|spec| spec.template.as_ref()?.spec.as_ref());
        let pod =
            pod.filter(|pod| pod.volumes.iter().any(|volume| files::source(volume).is_some())).ok_or_else(|| {
                Failure::Failed(format!("Job {name} has no uploaded files to replace; use --image, or submit it again"))
            })?;
        let mut kept = files::collected(pod).and_then(files::source).map(|it| it.collect.clone()).unwrap_or_default();
        kept.extend(checkpoint::of_pod(pod).map(|checkpoint| checkpoint.path.clone()));
        let paths = Vec::from_iter(self.upload.iter().filter(|argument| as_digest(argument).is_none()).cloned());
        let earlier = job.annotation(job_changes::UPLOAD_EXCLUDES).unwrap_or_default().lines();
        let earlier = earlier.filter(|text| self.exclude.iter().all(|it| it.text != *text));
        let excluded =
            Vec::from_iter(earlier.filter_map(|text| upload::pattern(text).ok()).chain(self.exclude.clone()));
        Ok(upload::select(&paths, &excluded, &kept)?.following_links(self.follow_links))
    }

    /// Sends the files, or lists them in a dry run. Returns all uploads for the retry of `job`, whose first attempt was `first`.
    pub async fn send(
        &self,
        session: &Session,
        job: &Job,
        first: &Job,
        is_dry_run: bool,
    ) -> Result<Vec<String>, Failure> {
        let name = api::retry::known_as(job);
        let selection = self.select(job)?;
        let roots = Vec::from_iter(selection.uploads.iter().map(|upload| &*upload.root));
        delivery::warn(&mistakes::in_scripts(&delivery::to_value(job)["spec"]["template"]["spec"], &roots));
        report_what_stays(session, job);
        let transfer = &remote::connect(session).await?;

        // Without the permission to list, no upload has a name.
        let stored = stored::all(session).await.map(|list| list.items).unwrap_or_default();
        let name_of =
            |digest: &str| stored.iter().find(|it| it.id == digest).map(|it| it.name.clone()).unwrap_or_default();
        let (mut local, mut new) = (selection.uploads.iter(), Vec::new());
        for argument in &self.upload {
            if let Some(prefix) = as_digest(argument) {
                let digest = whole_digest(&stored, prefix)?;
                new.push(Argument { name: name_of(&digest), digest: Some(digest), is_part: false });
            } else if let Some(Root { source, name }) = local.next().map(|upload| &*upload.root) {
                let is_part = *source != selection.cwd && *source == selection.cwd.join(name);
                let name = source.file_name().unwrap_or_default().to_string_lossy().into_owned();
                new.push(Argument { name, digest: None, is_part });
            }
        }
        let old = job_changes::uploads(job);
        let old_names = Vec::from_iter(old.iter().map(|digest| name_of(digest)));
        let describe = |at: usize| format!("{} {:?}", short_digest(old[at]), old_names[at]);
        let layers = layers(&old_names, &new, old.len() > job_changes::uploads(first).len()).ok_or_else(|| {
            let all = Vec::from_iter((0..old.len()).map(describe)).join(", ");
            Failure::Failed(format!(
                "cannot tell which upload of Job {name} to replace: {all}; give one \
                 --upload for each, with its digest to keep it"
            ))
        })?;

        let target = (!is_dry_run).then_some(Target { transfer, namespace: &session.namespace });
        let mut sent = upload::files(&selection, target).await?.into_iter();
        let digests = Vec::from_iter(new.iter().filter_map(|it| it.digest.clone().or_else(|| sent.next())));
        for (at, old_name) in old_names.iter().enumerate() {
            if layers.contains(&Layer::Old(at)) {
                report("raftsman", &format!("keeping the upload {}", describe(at)));
            } else if !old_name.is_empty()
                && digests.iter().all(|it| it != old[at])
                && new.iter().all(|it| it.name != *old_name)
            {
                report("Warning", &format!("the new files replace the whole upload {}", describe(at)));
            }
        }
        let mut all: Vec<String> = Vec::new();
        for layer in layers {
            let digest = match layer {
                Layer::Old(at) => old[at],
                Layer::New(at) => &digests[at],
            };
            all.retain(|earlier| earlier != digest);
            all.push(digest.to_owned());
        }
        if all == old {
            report("Warning", &format!("the files are the same as those that Job {name} has run"));
        }
        Ok(all)
    }
}

/// New files change neither of these, although they may be among the files.
fn report_what_stays(session: &Session, job: &Job) {
    if job.meta().labels.contains_key(EXECUTOR_LABEL) {
        report(
            "raftsman",
            "a retry keeps the arguments and the functions that the script defines; to change a function, use resume=True",
        );
    } else if Table::of(session, job).is_some() {
        report("raftsman", "--upload keeps the sweep's parameters; the --each flags correct them");
    }
}

/// Records the flags in the manifest of a Job or CronJob, for the advice of `job why` and for a retry.
pub(super) fn remember(manifest: &mut serde_json::Value, paths: &[OsString], excluded: &[Pattern]) {
    let job = if manifest["kind"] == "CronJob" { &mut manifest["spec"]["jobTemplate"] } else { manifest };
    let paths = Vec::from_iter(paths.iter().map(|path| path.to_string_lossy())).join("\n");
    let excluded = Vec::from_iter(excluded.iter().map(|pattern| pattern.text.as_str())).join("\n");
    for (key, lines) in [(job_changes::UPLOAD_PATHS, paths), (job_changes::UPLOAD_EXCLUDES, excluded)] {
        if !lines.is_empty() && lines != "." {
            job["metadata"]["annotations"][key] = lines.into();
        }
    }
}

fn as_digest(argument: &std::ffi::OsStr) -> Option<&str> {
    argument.to_str().filter(|text| text.starts_with("sha256:"))
}

fn whole_digest(stored: &[StoredFiles], prefix: &str) -> Result<String, Failure> {
    match &Vec::from_iter(stored.iter().filter(|it| it.id.starts_with(prefix)))[..] {
        [only] => Ok(only.id.clone()),
        _ if files::is_digest(prefix) => Ok(prefix.to_owned()),
        all => Err(Failure::Failed(format!("{} uploads match {prefix}; see `raftsman files list`", all.len()))),
    }
}

/// One `--upload`.
struct Argument {
    name: String,
    /// Of files that are already stored.
    digest: Option<String>,
    /// It is a file or subdirectory of the working directory, in its own place.
    is_part: bool,
}

/// One upload of the retry, by its position among the Job's or among the arguments.
#[derive(Debug, PartialEq, Eq)]
enum Layer {
    Old(usize),
    New(usize),
}

/// Decides by the uploads' names, which are empty if unknown. `None` if data beside the code could be dropped by mistake.
/// `is_patched`: an earlier retry has added uploads, which must not hide newer files.
fn layers(old: &[String], new: &[Argument], is_patched: bool) -> Option<Vec<Layer>> {
    let is_patch =
        |it: &Argument| it.is_part && !old.contains(&String::new()) && (is_patched || !old.contains(&it.name));
    let adds = new.iter().any(is_patch) && new.iter().all(|it| is_patch(it) || old.contains(&it.name));
    if new.len() >= old.len() && !adds {
        return Some((0..new.len()).map(Layer::New).collect());
    }
    let mut layers = Vec::from_iter((0..old.len()).map(Layer::Old));
    for (at, argument) in new.iter().enumerate() {
        let mut place = layers.len();
        if !is_patch(argument) {
            let [namesake] = Vec::from_iter((0..old.len()).filter(|at| old[*at] == argument.name))[..] else {
                return None;
            };
            place = layers.iter().position(|layer| *layer == Layer::Old(namesake))?;
            layers.remove(place);
        }
        layers.insert(if is_patched { layers.len() } else { place }, Layer::New(at));
    }
    Some(layers)
}

#[cfg(test)]
mod tests {
    use super::Layer::{New, Old};

    #[test]
    fn fewer_uploads_replace_only_their_namesakes() {
        let names = |text: &str| Vec::from_iter(text.split(',').map(str::to_owned));
        for (old, new, expected) in [
            ("app", "checkout", Some(vec![New(0)])),
            ("data,app", "app", Some(vec![Old(0), New(0)])),
            ("data,app", "checkout", None),
            ("app,data", "app", Some(vec![New(0), Old(1)])),
            ("fix.py", "fix.py", Some(vec![New(0)])),
            ("app", "fix.py", Some(vec![Old(0), New(0)])),
            ("app,fix.py", "app", Some(vec![Old(1), New(0)])),
            ("src,src", "src", None),
            (",", "app", None),
        ] {
            let argument = super::Argument { name: new.into(), digest: None, is_part: new == "fix.py" };
            assert_eq!(super::layers(&names(old), &[argument], old.contains(",fix")), expected, "{old} {new}");
        }
    }
}
