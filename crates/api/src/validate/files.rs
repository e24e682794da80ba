//! The volume source `files`, `stdinUpload` and `envUpload`.

use proto::batch_v1::JobSpec;
use proto::core_v1::{FilesCheckpoint, FilesVolumeSource, PodSpec};

use super::{complain, path};
use crate::checkpoint::{self, CONTINUATIONS_MAX};
use crate::field::{Error, Errors, Path};
use crate::files::{self, COLLECT_MAX, UPLOADS_MAX};
use crate::indexes::{Indexes, is_indexed};
use crate::{names, parameters};

const PATH_BYTES_MAX: usize = 1024;

pub(super) fn source(source: &FilesVolumeSource, at: &Path<'_>, errors: &mut Errors) {
    let (uploads, collect) = (at.child("uploads"), at.child("collect"));
    for (at, count, max) in
        [(&uploads, source.uploads.len(), UPLOADS_MAX), (&collect, source.collect.len(), COLLECT_MAX)]
    {
        if count > max {
            return errors.push(Error::too_many(at, count, max));
        }
        if count > 0 && !source.results_of.is_empty() {
            errors.push(Error::forbidden(at, "may not be combined with `resultsOf`"));
        }
    }
    for (i, upload) in source.uploads.iter().enumerate() {
        digest(upload, &uploads.index(i), errors);
    }
    for (i, collected) in source.collect.iter().enumerate() {
        stored_path(collected, &collect.index(i), errors);
    }
    if let Some(own) = &source.checkpoint {
        let at = at.child("checkpoint");
        checkpoint(own, &at, errors);
        if !source.results_of.is_empty() {
            errors.push(Error::forbidden(&at, "may not be combined with `resultsOf`"));
        }
    }
    if !source.results_of.is_empty() {
        complain(names::dns_label(&source.results_of), &source.results_of, &at.child("resultsOf"), errors);
    } else if !source.indexes.is_empty() {
        errors.push(Error::forbidden(&at.child("indexes"), "requires `resultsOf`"));
    }
    if !source.indexes.is_empty()
        && let Err(problem) = Indexes::parse(&source.indexes, i32::MAX)
    {
        errors.push(Error::invalid(&at.child("indexes"), &source.indexes, &problem));
    }
}

fn stored_path(text: &str, at: &Path<'_>, errors: &mut Errors) {
    match text.len() {
        0 => errors.push(Error::required(at, "")),
        1..=PATH_BYTES_MAX if text.contains('\0') => errors.push(Error::invalid(at, text, "must not contain NUL")),
        1..=PATH_BYTES_MAX => path::descending(text, at, errors),
        _ => errors.push(Error::too_long(at, PATH_BYTES_MAX)),
    }
}

fn checkpoint(own: &FilesCheckpoint, at: &Path<'_>, errors: &mut Errors) {
    stored_path(&own.path, &at.child("path"), errors);
    if !own.path.is_empty() && own.path.split('/').all(|part| matches!(part, "" | ".")) {
        let detail = "must be a subdirectory, because a checkpoint of the whole volume would bring back old code";
        errors.push(Error::invalid(&at.child("path"), &own.path, detail));
    }
    for (field, value, max) in
        [("exitCode", own.exit_code, 255), ("maxContinuations", own.max_continuations, CONTINUATIONS_MAX)]
    {
        if let Some(value) = value.filter(|value| !(1..=max).contains(value)) {
            errors.push(Error::invalid(&at.child(field), value, &format!("must be between 1 and {max}, inclusive")));
        }
    }
    let is_valid = checkpoint::is_id(&own.id) && names::dns_label(&own.id).is_empty();
    if !own.id.is_empty() && !is_valid {
        errors.push(Error::invalid(&at.child("id"), &own.id, "must be the status.checkpoints.id of a Job"));
    }
}

/// The rules that concern several volumes, or containers.
pub(super) fn pod_spec(spec: &PodSpec, at: &Path<'_>, errors: &mut Errors) {
    let volumes = at.child("volumes");
    let sources = spec.volumes.iter().enumerate().filter_map(|(i, volume)| Some((i, volume, files::source(volume)?)));
    for (nth, (i, volume, source)) in sources.filter(|(_, _, it)| files::stored_paths(it).next().is_some()).enumerate()
    {
        if source.checkpoint.as_ref().is_some_and(|it| it.exit_code.is_some()) && spec.restart_policy != "Never" {
            let detail = "requires `restartPolicy: Never`";
            errors.push(Error::forbidden(&volumes.index(i).child("files.checkpoint.exitCode"), detail));
        }
        let mut mounts = spec.init_containers.iter().chain(&spec.containers).flat_map(|it| &it.volume_mounts);
        let problem = match nth {
            0 if mounts.any(|mount| mount.name == volume.name && !mount.read_only) => continue,
            0 => "no container mounts this volume for writing",
            _ => "only one volume may collect files or have a checkpoint",
        };
        let field = if source.collect.is_empty() { "files.checkpoint" } else { "files.collect" };
        errors.push(Error::forbidden(&volumes.index(i).child(field), problem));
    }
    if let Some(path) = hiding_mount(spec) {
        let detail =
            format!("what is written to the volume at {path} would not be collected; mount it elsewhere, or read-only");
        errors.push(Error::forbidden(&volumes, &detail));
    }
    for (list, containers) in [("initContainers", &spec.init_containers), ("containers", &spec.containers)] {
        let list = at.child(list);
        for (i, container) in containers.iter().enumerate().filter(|(_, it)| !it.env_upload.is_empty()) {
            digest(&container.env_upload, &list.index(i).child("envUpload"), errors);
        }
        for (i, container) in containers.iter().enumerate().filter(|(_, it)| !it.stdin_upload.is_empty()) {
            let at = list.index(i);
            let at = at.child("stdinUpload");
            digest(&container.stdin_upload, &at, errors);
            if container.stdin || container.tty {
                errors.push(Error::forbidden(&at, "may not be combined with `stdin` or `tty`"));
            }
        }
    }
}

/// A writable mount of another volume over a collected path, or inside one.
fn hiding_mount(spec: &PodSpec) -> Option<&str> {
    let volume = files::stored(spec)?;
    let paths = Vec::from_iter(files::stored_paths(files::source(volume)?));
    spec.init_containers.iter().chain(&spec.containers).find_map(|container| {
        let own =
            container.volume_mounts.iter().find(|mount| mount.name == volume.name && mount.sub_path.is_empty())?;
        let root = std::path::Path::new(&own.mount_path);
        let hides = |at: &std::path::Path| {
            at.starts_with(root)
                && paths.iter().map(|path| root.join(path)).any(|path| path.starts_with(at) || at.starts_with(path))
        };
        let others = container.volume_mounts.iter().filter(|mount| mount.name != volume.name && !mount.read_only);
        others.map(|mount| mount.mount_path.as_str()).find(|at| hides(std::path::Path::new(at)))
    })
}

/// Results and parameters are filed by index, so the Pods of other Jobs could not be told apart.
pub(crate) fn job_spec(spec: &JobSpec, at: &Path<'_>, errors: &mut Errors) {
    let table = spec.template.as_ref().and_then(|template| parameters::upload(template.spec.as_ref()?));
    if table.is_some() && !is_indexed(spec) {
        errors.push(Error::forbidden(&at.child("completionMode"), "must be `Indexed` if a container has `envUpload`"));
    }
    // A CronJob's template has no defaults yet.
    let is_single = matches!((spec.completions, spec.parallelism), (Some(1), _) | (None, None));
    if (files::collects(spec) || checkpoint::of_job(spec).is_some()) && !is_indexed(spec) && !is_single {
        let what = if files::collects(spec) { "collects files" } else { "has a checkpoint" };
        let detail = format!("a Job that {what} must have `completionMode: Indexed` or `completions: 1`");
        errors.push(Error::forbidden(&at.child("completions"), &detail));
    }
}

fn digest(text: &str, at: &Path<'_>, errors: &mut Errors) {
    if !files::is_digest(text) {
        errors.push(Error::invalid(at, text, "must be a digest, sha256:HEX, as `raftsman files upload` prints it"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problems(uploads: &[&str], collect: &[&str], results_of: &str, indexes: &str) -> String {
        let owned = |all: &[&str]| all.iter().map(ToString::to_string).collect();
        let files = FilesVolumeSource {
            uploads: owned(uploads),
            collect: owned(collect),
            results_of: results_of.into(),
            indexes: indexes.into(),
            checkpoint: None,
        };
        let mut errors = Errors::new();
        source(&files, &Path::new("files"), &mut errors);
        errors.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn no_other_volume_may_take_what_is_collected() {
        use proto::core_v1::{Container, Volume, VolumeMount, VolumeSource};
        for (path, hides) in
            [("/w/a", true), ("/w/a/out", true), ("/w/a/out/b", true), ("/w/a/outer", false), ("/", false)]
        {
            let files = Some(FilesVolumeSource { collect: vec!["a/out/".into()], ..Default::default() });
            let volumes =
                vec![Volume { name: "work".into(), volume_source: Some(VolumeSource { files, ..Default::default() }) }];
            let mount = |name: &str, path: &str| VolumeMount {
                name: name.into(),
                mount_path: path.into(),
                ..Default::default()
            };
            let containers = vec![Container {
                volume_mounts: vec![mount("work", "/w"), mount("other", path)],
                ..Default::default()
            }];
            assert_eq!(hiding_mount(&PodSpec { volumes, containers, ..Default::default() }).is_some(), hides, "{path}");
        }
    }

    #[test]
    fn a_checkpoint_is_a_subdirectory_with_bounded_continuations() {
        for (path, exit_code, max_continuations, id, field) in [
            ("a/state/", Some(255), Some(10_000), "1b-checkpoint", ""),
            ("", None, None, "", "c.path"),
            ("././", None, None, "", "c.path"),
            ("../a", None, None, "", "c.path"),
            ("a", Some(0), None, "", "c.exitCode"),
            ("a", Some(85), Some(10_001), "", "c.maxContinuations"),
            ("a", None, Some(1), "", ""),
            ("a", None, None, "1b", "c.id"),
        ] {
            let own = FilesCheckpoint {
                path: path.into(),
                exit_code,
                max_continuations,
                id: id.into(),
                ..FilesCheckpoint::default()
            };
            let mut errors = Errors::new();
            checkpoint(&own, &Path::new("c"), &mut errors);
            assert_eq!(errors.iter().map(ToString::to_string).collect::<String>().split(':').next(), Some(field));
        }
    }

    #[test]
    fn a_source_is_accepted_up_to_its_limits() {
        let digest = format!("sha256:{}", "a".repeat(64));
        assert_eq!(problems(&[digest.as_str(); 16], &["out/"; 64], "", ""), "");
        assert_eq!(problems(&[], &[], "1b-2c", "1,3-5"), "");
        for (found, field) in [
            (problems(&[digest.as_str(); 17], &[], "", ""), "files.uploads: Too many"),
            (problems(&["./src"], &[], "", ""), "files.uploads[0]: Invalid"),
            (problems(&[], &["a", "/etc"], "", ""), "files.collect[1]: Invalid"),
            (problems(&[], &["a/../../b"], "", ""), "files.collect[0]: Invalid"),
            (problems(&[], &[&"a".repeat(1025)], "", ""), "files.collect[0]: Too long"),
            (problems(&[], &["a"], "1b", ""), "files.collect: Forbidden"),
            (problems(&[], &[], "a/b", ""), "files.resultsOf: Invalid"),
            (problems(&[], &[], "", "1"), "files.indexes: Forbidden"),
            (problems(&[], &[], "1b", "x"), "files.indexes: Invalid"),
        ] {
            assert!(found.starts_with(field), "{found}");
        }
    }
}
