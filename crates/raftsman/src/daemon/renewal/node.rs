//! Renews an agent's kubeconfig.

use std::path::PathBuf;

use crate::daemon::components::Components;
use crate::failure::Failure;

#[allow(dead_code)] // SKELETON
pub struct Config {
    /// `None` for servers with `--insecure`.
    pub kubeconfig: Option<PathBuf>,
    /// In place of the kubeconfig's servers, if there are any.
    pub servers: Vec<String>,
    pub data_dir: PathBuf,
    pub metrics: client::SharedRegistry,
}

/// Starts the task, and returns the kubeconfig that the agent must use.
pub async fn start(_components: &mut Components, config: Config) -> Result<Option<PathBuf>, Failure> {
    Ok(config.kubeconfig) // SKELETON
}
