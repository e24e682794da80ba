//! The image and the command of a Job, for `job history` and `job why`.

use api::advice::quote;
use proto::batch_v1::Job;
use proto::core_v1::{Container, PodSpec};
use python_launcher::COMMAND as LAUNCHER;
use serde_json::{Value, json};

/// A command can hold a whole script. JSON and YAML have all of it.
pub const LINE_BYTES_MAX: usize = 1_000;

/// `None` for a record whose template was too large to keep.
pub fn pod_spec(job: &Job) -> Option<&PodSpec> {
    job.spec.as_ref()?.template.as_ref()?.spec.as_ref()
}

fn containers(job: &Job) -> &[Container] {
    pod_spec(job).map_or(&[], |spec| &spec.containers)
}

/// In a Pod, `$$` stands for one dollar sign. The launcher of `--python` is left out.
fn words(container: &Container) -> Vec<String> {
    let command = if container.command == LAUNCHER { &[] } else { &container.command[..] };
    command.iter().chain(&container.args).map(|word| word.replace("$$", "$")).collect()
}

/// Adds `uploads`, and `image` and `command` of the first container. They are null if the template is not known.
pub fn add_to_json(object: &mut Value, job: &Job) {
    let first = containers(job).first();
    object["image"] = json!(first.map(|container| &container.image));
    object["uploads"] = json!(first.map(|_| api::job_changes::uploads(job)));
    object["command"] = json!(first.map(words));
}

pub fn images(job: &Job) -> String {
    containers(job).iter().map(|container| container.image.as_str()).collect::<Vec<_>>().join(",")
}

/// The digests of the uploads, as `files download` takes them.
pub fn code(job: &Job) -> String {
    Vec::from_iter(api::job_changes::uploads(job).into_iter().map(api::job_changes::short_digest)).join(",")
}

/// The commands, quoted as for a shell. A cut is marked with `...`.
pub fn line(job: &Job, bytes_max: usize) -> String {
    let of_container = |container: &Container| {
        let name = (containers(job).len() > 1).then(|| format!("[{}]", container.name));
        let entrypoint = container.command.is_empty().then(|| "<entrypoint>".to_owned());
        name.into_iter().chain(entrypoint).chain(words(container).into_iter().map(|word| quote(&word).into_owned()))
    };
    let line = containers(job).iter().flat_map(of_container).collect::<Vec<_>>().join(" ");
    if line.len() > bytes_max { format!("{}...", api::meta::cut(&line, bytes_max - 3)) } else { line }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_shown_as_it_would_be_typed() {
        for (containers, expected) in [
            (json!([{"command": ["sh", "-c"], "args": ["echo $$(date)", ""]}]), "sh -c 'echo $(date)' ''"),
            (json!([{"args": ["it's"]}]), r"<entrypoint> 'it'\''s'"),
            (json!([{"name": "a", "command": ["x"]}, {"name": "b", "command": ["y"]}]), "[a] x [b] y"),
            (json!([{"command": ["é".repeat(13)]}]), "éééééééééé..."),
            (json!([]), ""),
        ] {
            let job = json!({"spec": {"template": {"spec": {"containers": containers}}}});
            assert_eq!(line(&proto::json::decode::<Job>(job.to_string().as_bytes()).unwrap().value, 24), expected);
        }
    }
}
