//! Watches and lists of large objects fit grpcurl's limit of 4 MiB a message.

use proto::core_v1::ConfigMap;
use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};
use tests::store_client::block_on;

use super::{RESOURCE_EXHAUSTED, Stream, parse, rpc, verbose};

const COUNT: usize = 6;
const WATCH: &str = "raftsman.v1.ConfigMapService/Watch";

/// Reads messages until `COUNT` events of this type have come, and returns those messages without their events.
fn events(stream: &mut Stream, event_type: &str) -> Vec<Value> {
    let (mut seen, mut messages) = (0, Vec::new());
    while seen < COUNT {
        let mut message = stream.next();
        let events = message["events"].take();
        let count = events.as_array().unwrap().iter().filter(|event| event["type"] == event_type).count();
        seen += count;
        messages.extend((count > 0).then_some(message));
    }
    assert_eq!(seen, COUNT);
    messages
}

/// The names on each page.
fn pages(client: &Client, mut request: Value) -> Vec<Vec<String>> {
    let mut pages = Vec::new();
    loop {
        let page = parse(&rpc(client, "ConfigMapService/List", &request).ok());
        let names = page["items"].as_array().unwrap().iter().map(|item| item["metadata"]["name"].as_str().unwrap());
        pages.push(names.map(str::to_owned).collect());
        if page["metadata"]["continue"].as_str().is_none_or(str::is_empty) {
            return pages;
        }
        request["continue"] = page["metadata"]["continue"].clone();
        request["resource_version_match"] = json!("");
        request["resource_version"] = json!("");
    }
}

#[test]
fn watches_and_pages_are_bounded_by_bytes() {
    let client = Cluster::shared("grpc-sizes");
    let all = json!({"namespace": client.namespace, "label_selector": "size=large"});
    let with = |field: &str, value: Value| {
        let mut request = all.clone();
        request[field] = value;
        request
    };
    let revision = || parse(&rpc(&client, "PodService/List", &all).ok())["metadata"]["resourceVersion"].clone();
    let before = revision();
    let names: Vec<String> = (0..COUNT).map(|number| format!("m{number}")).collect();
    for name in &names {
        let metadata = json!({"namespace": client.namespace, "name": name, "labels": {"size": "large"}});
        let request = json!({"config_map": {"metadata": metadata, "data": {"k": "v".repeat(900_000)}}});
        rpc(&client, "ConfigMapService/Create", &request).ok();
    }
    let mut initial = Stream::open(&client, WATCH, &all);
    events(&mut initial, "ADDED");
    events(&mut Stream::open(&client, WATCH, &with("resource_version", before)), "ADDED");

    let (mut exact, created) = (with("limit", json!(500)), revision());
    assert_eq!(pages(&client, exact.clone()), [&names[..4], &names[4..]], "from the cache");
    (exact["resource_version"], exact["resource_version_match"]) = (created.clone(), json!("Exact"));
    assert_eq!(pages(&client, exact), [&names[..4], &names[4..]], "from the store");
    let unpaged = verbose(&client, "ConfigMapService/List", &all);
    assert!(unpaged.stdout.contains("set `limit`"), "{unpaged}");
    unpaged.fails(RESOURCE_EXHAUSTED);

    // One revision that is too large for a message.
    let delete = |name| json!({"delete": {"resource": "configmaps", "namespace": client.namespace, "name": name}});
    let commit = json!({"groups": [{"writes": names.iter().map(delete).collect::<Vec<_>>()}]});
    let deleted = parse(&rpc(&client, "CommitService/Commit", &commit).ok())["revision"].clone();
    let number: i64 = deleted.as_str().unwrap().parse().unwrap();
    let part = json!({"revision": (number - 1).to_string(), "partial": true, "events": null});
    assert_eq!(events(&mut initial, "DELETED"), [part, json!({"revision": deleted, "events": null})]);
    let batch = block_on(async {
        let ours = client::Client::connect(&client::Config::from_kubeconfig(client.kubeconfig()).unwrap()).unwrap();
        let options = client::watch::WatchOptions {
            namespace: client.namespace.clone(),
            label_selector: "size=large".to_owned(),
            resource_version: created.as_str().unwrap().to_owned(),
            ..Default::default()
        };
        ours.watch::<ConfigMap>(options).await.unwrap().next().await.unwrap().unwrap()
    });
    assert_eq!((batch.revision, batch.events.len()), (number, COUNT), "informers get whole revisions");
}
