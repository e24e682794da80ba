//! How a node reaches registries: flags of the daemons with a node, and of `raftsman image pull`.

use std::path::{Path, PathBuf};

use clap::Args;
use images::{Mirror, Settings};

use crate::failure::Failure;
use crate::helpers;

#[derive(Clone, Debug, Default, Args)]
pub struct RegistryArgs {
    /// A server that is asked first for the images of a registry, such as docker.io=https://mirror.example.com (repeatable)
    #[arg(long, value_name = "HOST=URL", env = "RAFTSMAN_REGISTRY_MIRROR", value_delimiter = ',', value_parser = Mirror::parse)]
    registry_mirror: Vec<Mirror>,
    /// A PEM file with authorities whose certificates registries may have, beside those that the system trusts (repeatable)
    #[arg(long, value_name = "FILE", env = "RAFTSMAN_REGISTRY_CA", value_delimiter = ',')]
    registry_ca: Vec<PathBuf>,
    /// The node's own logins for registries, as `docker login` writes them [default: config.json in $DOCKER_CONFIG, or
    /// else in ~/.docker]
    #[arg(long, value_name = "FILE", env = "RAFTSMAN_REGISTRY_CONFIG")]
    registry_config: Option<PathBuf>,
}

impl RegistryArgs {
    /// The images below an agent's data directory.
    pub fn settings(self, agent: &Path, roots: Vec<(String, PathBuf)>) -> Result<Settings, Failure> {
        if let Some(path) = self.registry_config.as_ref().filter(|path| !path.is_file()) {
            return Err(Failure::Failed(format!("--registry-config {}: there is no such file", path.display())));
        }
        // Without HOME, as under systemd, `home_dir` reads the password file.
        let docker = std::env::var_os("DOCKER_CONFIG").filter(|directory| !directory.is_empty()).map(PathBuf::from);
        let docker = docker.or_else(|| Some(std::env::home_dir()?.join(".docker")));
        Ok(Settings {
            folder: agent.join("images"),
            program: helpers::runtime()?,
            roots,
            mirrors: self.registry_mirror,
            authorities: self.registry_ca,
            logins: self.registry_config.or(docker.map(|directory| directory.join("config.json"))),
        })
    }
}
