//! Servers run inside the process of a test.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::path::Path;
use std::time::Duration;

use client::Client;
use proto::core_v1::Namespace;
use raftsman as server;
use server::{Config, Exit, Hooks};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

/// Starts a server, waits for `barrier`, reads from the server and stops it.
async fn serve(data_dir: &Path, barrier: &tokio::sync::Barrier) {
    let flags = "server --insecure --listen-api 127.0.0.1:0 --listen-client 127.0.0.1:0 --data-dir";
    let config = Config::from_flags(flags.split(' ').chain(data_dir.to_str())).unwrap();
    let (send, ready) = oneshot::channel();
    let hooks = Hooks {
        allocated: || None,
        on_ready: Box::new(|ready| {
            send.send(ready).unwrap();
            Ok(())
        }),
        prepare_node: || panic!("a server has no node"),
    };
    let shutdown = CancellationToken::new();
    let running = tokio::spawn(server::run(config, hooks, shutdown.clone()));
    let Ok(ready) = ready.await else { panic!("the server did not start: {:?}", running.await) };
    barrier.wait().await;

    let servers = vec![ready.get("api").unwrap().to_owned()];
    let client = Client::connect(&client::Config { servers, ..Default::default() }).unwrap();
    client.get::<Namespace>("", "default").await.unwrap();

    shutdown.cancel();
    assert_eq!(running.await.unwrap().unwrap(), Exit::Shutdown);
}

#[tokio::test(flavor = "multi_thread")]
async fn two_servers_share_a_process_and_release_their_directories() {
    rustls::crypto::ring::default_provider().install_default().unwrap();
    let (a, b) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let barrier = tokio::sync::Barrier::new(2);
    // The second round fails if the first has left a directory locked.
    for _ in 0..2 {
        let both = async { tokio::join!(serve(a.path(), &barrier), serve(b.path(), &barrier)) };
        tokio::time::timeout(Duration::from_secs(120), both).await.unwrap();
    }
}
