//! What streams and health checks say when a server stops or loses its store.

use std::process::Command;

use serde_json::json;
use tests::cluster::Daemon;
use tests::patience::{eventually, seconds};
use tests::peers::peer;
use tests::process::Ran;
use tests::simulated::job;

use super::{OUT_OF_RANGE, Stream, UNAVAILABLE, messages, simulated};

#[test]
fn no_stream_ends_with_ok_and_health_follows_readiness() {
    let mut cluster = simulated();
    let client = cluster.client();
    client.create(&job("long", "run=300s,exit=0", json!({})));
    let pki = |file: &str| cluster.data().join("pki").join(file).display().to_string();
    let (directory, ca) = (pki(""), pki("ca.crt"));
    let (store_ca, certificate, key) = (pki("store-ca.crt"), pki("store-client.crt"), pki("store-client.key"));
    let store = cluster.daemon.ready.field("client");
    let mut args =
        vec!["apiserver", "--listen-api", "127.0.0.1:0", "--pki-dir", &directory, "--store-endpoints", &store];
    args.extend(["--store-ca", &store_ca, "--store-cert", &certificate, "--store-key", &key]);
    let second = Daemon::start(cluster.folder.path(), "second", &args);
    let (address, token) = (second.ready.field("api").replace("https://", ""), client.token());
    let ask_second = |method: &str, request: &str| {
        let mut command = Command::new(peer("grpcurl"));
        command.args(["-max-time", "60", "-cacert", &ca, "-H", &format!("authorization: Bearer {token}")]);
        Ran::run(command.args(["-d", request, &address, method]))
    };
    let health = || messages(&ask_second("grpc.health.v1.Health/Check", "{}").ok())[0]["status"].clone();
    eventually(seconds(60), || (health() == "SERVING").then_some(()).ok_or_else(|| "not serving".to_owned()));
    // The second server has no history from before its start.
    let expired = ask_second("raftsman.v1.JobService/Watch", r#"{"resource_version": "2"}"#);
    assert_eq!(messages(&expired.stdout)[0]["events"][0]["status"]["code"], 410, "{expired}");
    expired.fails(OUT_OF_RANGE);

    let mut streams = [
        Stream::open(&client, "raftsman.v1.JobService/Watch", &json!({"allow_bookmarks": true})),
        Stream::open(&client, "raftsman.v1.JobService/Follow", &json!({"name": "long"})),
        Stream::open(&client, "grpc.health.v1.Health/Watch", &json!({"service": "raftsman.v1.JobService"})),
    ];
    for stream in &mut streams {
        stream.next();
    }
    cluster.daemon.stop();
    let ends = streams.map(|mut stream| stream.end());
    assert!(ends[2].stdout.contains("NOT_SERVING"), "{}", ends[2]);
    for end in ends {
        end.fails(UNAVAILABLE);
    }
    assert_eq!(health(), "NOT_SERVING");
}
