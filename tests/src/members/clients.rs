//! The command-line clients of a group: `raftsman member`, etcdctl and kubectl.

use std::process::Command;

use super::{LEADER_WITHIN, Members};
use crate::cluster::Client;
use crate::patience::{eventually, seconds};
use crate::peers::peer;
use crate::process::{Ran, binary};

impl Members {
    /// Runs `raftsman member ARGS` against these members.
    pub fn member(&self, of: &[usize], args: &[&str]) -> Ran {
        let urls: Vec<String> = of.iter().map(|index| self.client_url(*index)).collect();
        let mut command = Command::new(binary("raftsman"));
        command.arg("member").args(args).args(["--store-endpoints", &urls.join(",")]);
        Ran::run(command.arg("--pki-dir").arg(self.pki().join("a")))
    }

    /// Waits until `member list`, asked of member `via`, shows these values of a JSON field, in the order of the names.
    #[track_caller]
    pub fn wait_listed(&self, via: usize, field: &str, expected: &serde_json::Value) {
        eventually(LEADER_WITHIN, || {
            let ran = self.member(&[via], &["list", "-o", "json"]);
            let list: serde_json::Value = serde_json::from_str(&ran.stdout).map_err(|_| ran.to_string())?;
            let mut members = list["members"].as_array().cloned().unwrap_or_default();
            members.sort_by_key(|member| member["name"].to_string());
            let values: serde_json::Value = members.iter().map(|member| member[field].clone()).collect();
            if values == *expected { Ok(()) } else { Err(format!("{field} is {values}, not {expected}")) }
        });
    }

    /// Waits until the store's leader also holds these Leases, and returns it. The leader may change meanwhile.
    #[track_caller]
    pub fn leader_with(&self, leases: &[&str]) -> usize {
        eventually(seconds(120), || {
            let leader = self.leader_now()?;
            let (admin, holder) = (self.admin(leader, "kube-system"), format!("{}-", self.name(leader)));
            for name in leases {
                let lease = admin.try_get("lease", name)?;
                if !lease["spec"]["holderIdentity"].as_str().is_some_and(|identity| identity.starts_with(&holder)) {
                    return Err(format!("{} leads, but: {lease}", self.name(leader)));
                }
            }
            Ok(leader)
        })
    }

    /// Runs the pinned etcdctl against these members.
    pub fn etcdctl(&self, of: impl IntoIterator<Item = usize>, args: &[&str]) -> Ran {
        let endpoints: Vec<String> = of.into_iter().map(|index| self.client_url(index)).collect();
        let file = |name: &str| self.pki().join("a").join(name);
        let mut command = Command::new(peer("etcdctl"));
        command.arg("--endpoints").arg(endpoints.join(","));
        command.arg("--cacert").arg(file("store-ca.crt")).arg("--cert").arg(file("store-client.crt"));
        command.arg("--key").arg(file("store-client.key")).args(args);
        Ran::run(&mut command)
    }

    /// kubectl and our CLI, pointed at one member's API.
    pub fn admin(&self, index: usize, namespace: &str) -> Client {
        let folder = self.folder().join("admin").join(self.name(index));
        std::fs::create_dir_all(&folder).expect("a test's folder can be written");
        let text = std::fs::read_to_string(self.pki().join("admin.kubeconfig")).expect("pki create wrote it");
        let line = |line: &str| match line.split_once("server:") {
            Some((before, _)) => format!("{before}server: {}", self.api_url(index)),
            None => line.to_owned(),
        };
        let text: Vec<String> = text.lines().map(line).collect();
        std::fs::write(folder.join("admin.kubeconfig"), text.join("\n")).expect("a test's folder can be written");
        std::fs::copy(self.pki().join("admin.token"), folder.join("admin.token")).expect("pki create wrote it");
        Client::at(&folder, namespace)
    }
}
