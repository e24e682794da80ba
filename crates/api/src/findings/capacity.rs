//! The findings about memory, store space, and the number of uploads and results.

use proto::raftsman_v1 as wire;

use super::{Finding, Kind};
use crate::advice::Command;
use crate::capacity::{Level, Resource, Usage, free_space_advice};
use crate::why::usage::mebibytes;

pub(super) fn findings(capacity: &wire::Capacity) -> Vec<Finding> {
    let uses = Vec::from_iter(capacity.uses.iter().filter_map(Usage::from_wire));
    let finding = |usage: &Usage| {
        let (kind, effect) = match usage.resource.full_percent() {
            None => return Finding::new(Kind::FilesNearlyFull, files_warning(usage)),
            Some(_) if usage.level == Level::Full => (Kind::ClusterFull, "new Jobs are refused".to_owned()),
            Some(percent) => (Kind::ClusterNearlyFull, format!("new Jobs will be refused at {percent}%")),
        };
        let free = free_space_advice(&capacity.largest_namespaces);
        let raise = if usage.resource == Resource::Memory { "add memory" } else { "raise --quota-backend-bytes" };
        Finding::new(kind, format!("{}, and {effect}; {free}, or {raise}", describe(usage)))
    };
    let usages = [Resource::Memory, Resource::Store, Resource::FileRecords].map(|resource| fullest(&uses, resource));
    usages.into_iter().flatten().filter(|usage| usage.level > Level::Normal).map(finding).collect()
}

/// The measurement that decides for the cluster.
pub fn fullest(uses: &[Usage], resource: Resource) -> Option<&Usage> {
    uses.iter().filter(|usage| usage.resource == resource).max_by_key(|usage| (usage.level, usage.percent()))
}

/// `memory at 2% of 7936.0 MiB on a`
pub fn describe(usage: &Usage) -> String {
    let limit = mebibytes(usage.limit_bytes.try_into().unwrap_or(i64::MAX));
    format!("{} at {}% of {limit} on {}", usage.resource.name(), usage.percent(), usage.server)
}

fn files_warning(usage: &Usage) -> String {
    let namespace = usage.namespace.as_ref();
    let owner = namespace.map_or_else(|| "the cluster".to_owned(), |name| format!("namespace {name}"));
    let [list, delete] =
        ["raftsman files list", "raftsman files delete"].map(|command| Command::new(command).option("-n", namespace));
    format!(
        "{owner} has {}% of its maximum number of uploads and results, at which new ones fail with FilesFull; free some \
         with {list} and {delete}",
        usage.percent()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_resource_has_one_finding_about_its_fullest_server() {
        let uses = [
            ("memory", "a", 63, "Warning"),
            ("memory", "b", 61, "Full"),
            ("store", "a", 5, "Normal"),
            ("fileRecords/etl", "a", 85, "Warning"),
        ]
        .map(|(resource, server, used_bytes, level)| wire::CapacityUse {
            resource: resource.into(),
            server: server.into(),
            used_bytes,
            limit_bytes: 100,
            level: level.into(),
        });
        let findings = findings(&wire::Capacity { uses: uses.into(), ..Default::default() });
        let [memory, files] = &findings[..] else { panic!("{findings:?}") };
        assert_eq!([memory.kind, files.kind], [Kind::ClusterFull, Kind::FilesNearlyFull]);
        assert!(memory.message.contains(" on b,"), "{memory:?}");
        assert!(files.message.contains("`raftsman files list -n etl`"), "{files:?}");
    }
}
