//! The credentials that one pull can use: those of its Pod, and the node's from Docker's configuration and credential helpers.

use std::collections::HashMap;
use std::io;
use std::path::Path;

use parking_lot::Mutex;

use crate::credentials::{DockerConfig, Keyring, Login};
use crate::keeper::Keepers;

#[derive(Default)]
pub struct Logins {
    pod: Keyring,
    node: Keyring,
    helpers: Keepers,
    /// What the helpers returned, by host. Each is run once per pull.
    from_helpers: tokio::sync::Mutex<HashMap<String, Option<Login>>>,
    problems: Mutex<Vec<String>>,
}

impl Logins {
    /// The node's `config` is read for each pull, because people log in while the node runs. It need not exist.
    pub fn load(pod: Keyring, config: Option<&Path>) -> Logins {
        let mut logins = Logins { pod, ..Logins::default() };
        let Some(path) = config else { return logins };
        let parsed = match std::fs::read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return logins,
            Err(error) => Err(error.to_string()),
            Ok(bytes) => DockerConfig::parse(&bytes).map_err(|error| error.to_string()),
        };
        let problems = match parsed {
            Ok(config) => {
                let (node, problems) = Keyring::of(config.auths);
                logins.node = node;
                logins.helpers = Keepers { by_registry: config.cred_helpers, default: config.creds_store };
                problems
            }
            Err(problem) => vec![problem],
        };
        problems.iter().for_each(|problem| logins.note(format!("{}: {problem}", path.display())));
        logins
    }

    /// The logins for a repository, in the order in which to try them. `true` marks those of the Pod.
    pub async fn find(&self, host: &str, path: &str) -> Vec<(Login, bool)> {
        let repository = format!("{host}/{path}");
        let of_node = self.node.find(&repository).into_iter().chain(self.ask_helper(host).await);
        let of_pod = self.pod.find(&repository).into_iter().map(|login| (login, true));
        of_pod.chain(of_node.map(|login| (login, false))).collect()
    }

    /// Why some of the node's credentials are missing. It never quotes one.
    pub fn problems(&self) -> Vec<String> {
        self.problems.lock().clone()
    }

    async fn ask_helper(&self, host: &str) -> Option<Login> {
        let mut known = self.from_helpers.lock().await;
        if !known.contains_key(host) {
            let login = self.helpers.ask(host).await.unwrap_or_else(|problem| {
                self.note(problem.to_string());
                None
            });
            known.insert(host.to_owned(), login);
        }
        known[host].clone()
    }

    fn note(&self, problem: String) {
        tracing::warn!(problem, "cannot read the node's registry credentials");
        self.problems.lock().push(problem);
    }
}
