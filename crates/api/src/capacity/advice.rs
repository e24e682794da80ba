//! The commands that shrink the largest namespaces.

use proto::raftsman_v1::NamespaceSize;

use crate::advice::Command;
use crate::why::usage::mebibytes;

pub fn prune_command(namespace: &str) -> Command {
    Command::within("raftsman job prune", namespace)
}

/// Names the namespaces, and how to shrink the first. Only for those who may read the cluster's status.
pub fn free_space_advice(largest: &[NamespaceSize]) -> String {
    let Some(first) = largest.first() else { return "delete objects that are no longer needed".to_owned() };
    let describe = |size: &NamespaceSize| {
        let bytes = mebibytes(size.bytes.try_into().unwrap_or(i64::MAX));
        format!("{} ({bytes}, {} Jobs, {} Pods)", size.namespace, size.jobs, size.pods)
    };
    let names: Vec<_> = largest.iter().filter(|size| size.bytes >= first.bytes / 100).map(describe).collect();
    format!("largest namespaces: {}; {}", names.join(", "), remedy(first))
}

fn remedy(size: &NamespaceSize) -> String {
    let jobs = format!("delete finished Jobs and their Pods with {}", prune_command(&size.namespace));
    let pods = Command::within("kubectl delete pods", &size.namespace)
        .flag("--field-selector", "status.phase!=Pending,status.phase!=Running,status.phase!=Unknown");
    match size.largest_resource.as_str() {
        "pods" if size.jobs == 0 => format!("delete finished Pods with {pods}"),
        // They may be bare Pods, or those of an unfinished array.
        "pods" if size.pods > 2 * size.jobs => format!("{jobs}, and other finished Pods with {pods}"),
        "pods" | "jobs" => jobs,
        other => {
            let list = Command::new("kubectl get").arg(other).flag("-n", &size.namespace);
            format!("delete {other} that are no longer needed (see {list})")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_fits_what_takes_the_space() {
        let commands = ["raftsman job prune", "kubectl delete pods", "kubectl get secrets"].map(Command::new);
        for (largest, jobs, pods, expected) in [
            ("pods", 9, 9, [true, false, false]),
            ("pods", 1, 9, [true, true, false]),
            ("pods", 0, 9, [false, true, false]),
            ("secrets", 9, 9, [false, false, true]),
        ] {
            let text = remedy(&NamespaceSize {
                namespace: "a".into(),
                bytes: 1,
                jobs,
                pods,
                largest_resource: largest.into(),
            });
            assert_eq!(commands.each_ref().map(|command| command.is_in(&text)), expected, "{text}");
        }
    }
}
