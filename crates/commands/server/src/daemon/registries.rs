//! How a node reaches registries: flags of the daemons with a node, and of `raftsman image pull`.

use std::path::{Path, PathBuf};

use clap::Args;
use exit_code::Failure;
use images::{Mirror, Settings};

#[derive(Clone, Debug, Default, Args)]
pub struct RegistryArgs {
    /// Mirror to try before a registry, such as docker.io=https://mirror.example.com (repeatable)
    #[arg(long, value_name = "HOST=URL", env = "RAFTSMAN_REGISTRY_MIRROR", value_delimiter = ',', value_parser = Mirror::parse)]
    registry_mirror: Vec<Mirror>,
    /// PEM file with more CA certificates to trust for registries; the system's stay trusted (repeatable)
    #[arg(long, value_name = "FILE", env = "RAFTSMAN_REGISTRY_CA", value_delimiter = ',')]
    registry_ca: Vec<PathBuf>,
    /// File from `docker login` with the node's registry credentials [default: config.json in $DOCKER_CONFIG, or else in
    /// ~/.docker]
    #[arg(long, value_name = "FILE", env = "RAFTSMAN_REGISTRY_CONFIG")]
    registry_config: Option<PathBuf>,
}

impl RegistryArgs {
    pub fn has_ca(&self) -> bool {
        !self.registry_ca.is_empty()
    }

    /// The images below an agent's data directory.
    pub fn settings(self, agent: &Path, roots: Vec<(String, PathBuf)>, runtime: PathBuf) -> Result<Settings, Failure> {
        if let Some(path) = self.registry_config.as_ref().filter(|path| !path.is_file()) {
            return Err(Failure::Failed(format!("--registry-config {}: no such file", path.display())));
        }
        // Without HOME, as under systemd, `home_dir` reads the password file.
        let docker = std::env::var_os("DOCKER_CONFIG").filter(|directory| !directory.is_empty()).map(PathBuf::from);
        let docker = docker.or_else(|| Some(std::env::home_dir()?.join(".docker")));
        Ok(Settings {
            folder: agent.join("images"),
            program: runtime,
            roots,
            mirrors: self.registry_mirror,
            authorities: self.registry_ca,
            logins: self.registry_config.or(docker.map(|directory| directory.join("config.json"))),
        })
    }
}
