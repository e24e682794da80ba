//! Reads what the members and the watch caches hold at the end of a run.

use std::path::Path;

use proto::etcdserverpb::RangeRequest;
use serde_json::Value;
use tests::connection::{self, Request};
use tests::store_client::{StoreClient, limited};
use tonic::Status;

use super::member::{all_keys, revision, text};
use crate::endpoints::Server;
use crate::record::{CacheSample, MemberContent};

const LISTED: [(&str, &str); 7] = [
    ("/api/v1", "pods"),
    ("/api/v1", "nodes"),
    ("/api/v1", "namespaces"),
    ("/api/v1", "resourcequotas"),
    ("/apis/batch/v1", "jobs"),
    ("/apis/batch/v1", "cronjobs"),
    ("/apis/coordination.k8s.io/v1", "leases"),
];

/// All as of the same revision and the same compaction.
pub async fn contents(servers: &[Server]) -> Result<Vec<MemberContent>, Status> {
    let mut contents: Vec<MemberContent> = Vec::new();
    for server @ Server { name, store_url, .. } in servers {
        let client = StoreClient::new(store_url, &server.identity());
        let failed = |status: Status| Status::unavailable(format!("{name}: {}", status.message()));
        let first = contents.first().map(|first| first.revision);
        let range = RangeRequest { keys_only: true, ..all_keys(first.unwrap_or(0)) };
        let found = limited(client.kv().range(range)).await.map_err(failed)?;
        let revision = first.unwrap_or(revision(found.header));
        let hash = client.hash_kv(revision).await.map(|kv| (kv.hash, kv.compact_revision)).map_err(failed)?;
        if contents.first().is_some_and(|first| first.hash.1 != hash.1) {
            return Err(failed(Status::aborted("it is compacted to another revision")));
        }
        let versions = found.kvs.iter().map(|kv| (text(&kv.key), kv.mod_revision)).collect();
        contents.push(MemberContent { member: name.clone(), revision, hash, versions });
    }
    Ok(contents)
}

pub fn watch_cache(server: &Server, due: i64) -> Result<Vec<CacheSample>, connection::Error> {
    let version = |object: &Value| object["metadata"]["resourceVersion"].as_str().and_then(|text| text.parse().ok());
    let sample = |(group, resource): (&str, &str)| {
        let list = Request::get(&format!("{group}/{resource}")).call(Path::new(&server.admin.kubeconfig()))?;
        let list: Value = serde_json::from_str(&list).expect("a list is JSON");
        Ok(CacheSample {
            cache: format!("the watch cache of {}", server.name),
            resource: resource.to_owned(),
            omits_finished_pods: false,
            revision: version(&list).expect("a list has a revision"),
            checksum: list["items"].as_array().into_iter().flatten().filter_map(version).fold(0, i64::wrapping_add),
            due,
        })
    };
    LISTED.into_iter().map(sample).collect()
}
