//! The part of the report about memory and store space.

use api::advice::Command;
use api::capacity::{Level, Resource, Usage, free_space_advice};
use api::why::usage::mebibytes;
use proto::raftsman_v1 as wire;
use serde::Serialize;
use serde_json::{Value, json};

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Capacity {
    uses: Vec<Usage>,
    largest_namespaces: Vec<Value>,
    #[serde(skip)]
    advice: String,
}

impl Capacity {
    pub fn new(capacity: &wire::Capacity) -> Capacity {
        let size = |size: &wire::NamespaceSize| {
            let wire::NamespaceSize { namespace, bytes, jobs, pods, largest_resource } = size;
            json!({"namespace": namespace, "bytes": bytes, "jobs": jobs, "pods": pods, "largestResource": largest_resource})
        };
        Capacity {
            uses: capacity.uses.iter().filter_map(Usage::from_wire).collect(),
            largest_namespaces: capacity.largest_namespaces.iter().map(size).collect(),
            advice: free_space_advice(&capacity.largest_namespaces),
        }
    }

    fn fullest(&self, resource: Resource) -> Option<&Usage> {
        self.uses.iter().filter(|usage| usage.resource == resource).max_by_key(|usage| (usage.level, usage.percent()))
    }

    pub fn describe(&self) -> Option<String> {
        let usages = [Resource::Memory, Resource::Store].into_iter().filter_map(|resource| self.fullest(resource));
        usages.map(describe).reduce(|first, second| format!("{first}, {second}"))
    }

    /// The level, reason and message for each resource that is near its limit.
    pub fn findings(&self) -> Vec<(Level, &'static str, String)> {
        let usages = [Resource::Memory, Resource::Store, Resource::FileRecords].map(|resource| self.fullest(resource));
        let finding = |usage: &Usage| {
            let (reason, effect) = match usage.resource.full_percent() {
                None => return (usage.level, "FilesNearlyFull", files_warning(usage)),
                Some(_) if usage.level == Level::Full => ("ClusterFull", "new Jobs are refused".to_owned()),
                Some(percent) => ("ClusterNearlyFull", format!("new Jobs will be refused at {percent}%")),
            };
            let raise = if usage.resource == Resource::Memory { "add memory" } else { "raise --quota-backend-bytes" };
            (usage.level, reason, format!("{}, and {effect}; {}, or {raise}", describe(usage), self.advice))
        };
        usages.into_iter().flatten().filter(|usage| usage.level > Level::Normal).map(finding).collect()
    }
}

fn describe(usage: &Usage) -> String {
    let limit = mebibytes(usage.limit_bytes.try_into().unwrap_or(i64::MAX));
    format!("{} at {}% of {limit} on {}", usage.resource.name(), usage.percent(), usage.server)
}

fn files_warning(usage: &Usage) -> String {
    let namespace = usage.namespace.as_ref();
    let owner = namespace.map_or_else(|| "the cluster".to_owned(), |name| format!("namespace {name}"));
    let [list, delete] =
        ["raftsman files list", "raftsman files delete"].map(|it| Command::new(it).option("-n", namespace));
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
        let findings = Capacity::new(&wire::Capacity { uses: uses.into(), ..Default::default() }).findings();
        let [(Level::Full, "ClusterFull", memory), (Level::Warning, "FilesNearlyFull", files)] = &findings[..] else {
            panic!("{findings:?}")
        };
        assert!(memory.contains(" on b,") && files.contains("`raftsman files list -n etl`"), "{findings:?}");
    }
}
