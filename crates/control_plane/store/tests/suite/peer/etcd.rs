//! A real etcd in a process of its own.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use proto::etcdserverpb::RangeRequest;
use proto::etcdserverpb::kv_client::KvClient;
use tests::process::free_port;
use tonic::transport::Channel;

/// Killed when it goes out of scope.
pub struct Etcd(Child);

impl Drop for Etcd {
    fn drop(&mut self) {
        let _gone = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// Starts one on `dir`.
pub async fn start(dir: &Path) -> (Etcd, std::net::SocketAddr, Channel) {
    let address = format!("127.0.0.1:{}", free_port());
    let (client, peer) = (format!("http://{address}"), format!("http://127.0.0.1:{}", free_port()));
    let mut command = Command::new(tests::peers::peer("etcd"));
    command.args(["--name", "a", "--log-level", "error"]).arg("--data-dir").arg(dir);
    command.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
    command.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
    // What our store takes.
    command.args(["--max-txn-ops", "512"]);
    command.args(["--initial-cluster", &format!("a={peer}")]).stdout(Stdio::null()).stderr(Stdio::null());
    let etcd = Etcd(command.spawn().unwrap());
    for _ in 0..300 {
        if let Ok(channel) = Channel::from_shared(client.clone()).unwrap().connect().await
            && KvClient::new(channel.clone())
                .range(RangeRequest { key: "x".into(), ..Default::default() })
                .await
                .is_ok()
        {
            return (etcd, address.parse().unwrap(), channel);
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    panic!("etcd does not come up within 30 s");
}
