//! What a worker needs to start a container: the runtime, its image, its Pod's sandbox, and the ConfigMaps and Secrets of its
//! variables.

mod rootless;

use std::collections::BTreeSet;
use std::sync::Arc;

use client::{Client, Error};
use images::credentials::Keyring;
use images::tree;
use images::{Event, Image, Images, Refused, Wanted};
use proto::core_v1::{Container, Pod, Secret};

use crate::launch::config_error;
use crate::launch::downward::Facts;
use crate::launch::env;
use crate::launch::{CannotLaunch, Launch, launch};
use crate::runtime::Runtime;
use crate::sandbox::{self, Sandbox, Sandboxes};
use crate::sources;
use crate::types::{Run, StartId, members, spec};
use crate::volumes::implied;

pub struct Containers {
    pub runtime: Arc<dyn Runtime>,
    pub client: Client,
    pub images: Arc<Images>,
    pub sandboxes: Arc<Sandboxes>,
}

impl Containers {
    /// Whether a shim has fenced one of the Pod's containers, and all of them have exited.
    pub async fn were_fenced(&self, pod_uid: &str) -> bool {
        let metadata = Some(proto::meta_v1::ObjectMeta { uid: pod_uid.to_owned(), ..Default::default() });
        let runs = self.runtime.recover(&Pod { metadata, ..Pod::default() }).await.unwrap_or_default();
        runs.iter().all(|(_, run)| matches!(run, Run::Exited(_)))
            && runs.iter().any(|(_, run)| matches!(run, Run::Exited(exit) if exit.is_fenced()))
    }

    /// Makes of a Pod what is to be carried out here. Of a simulated one nothing is made, so it has neither volumes nor peers.
    pub fn take_in(&self, pod: &mut Pod) {
        implied::remove_unshared_shm(pod);
        let simulates_storing = self.runtime.is_simulated() && crate::runtime::simulated::storing::is_simulated(pod);
        let Some(spec) = &mut pod.spec else { return };
        if self.runtime.is_simulated() {
            // A Pod that collects files must not succeed without them.
            let kept = if simulates_storing { api::files::stored(spec) } else { api::files::collected(spec) };
            spec.volumes = kept.cloned().into_iter().collect();
            spec.subdomain.clear();
        } else {
            implied::add(spec, |image| self.images.is_on_node(image));
        }
    }

    /// The image that a container runs in, pulled where the Pod's policy asks for that. May be dropped and called again.
    pub async fn image(
        &self,
        pod: &Pod,
        container: &Container,
        tell: &(dyn Fn(Event) + Send + Sync),
    ) -> Result<Image, Refused> {
        let (logins, missing) = self.logins(pod).await;
        if !missing.is_empty() {
            let message = format!(
                "Unable to retrieve some image pull secrets ({}); attempting to pull the image may not succeed.",
                missing.join(", ")
            );
            tell(Event { is_warning: true, reason: "FailedToRetrieveImagePullSecret", message });
        }
        let asker = pod.metadata.as_ref().map_or("", |metadata| &metadata.uid);
        let (name, policy) = (&container.image, &container.image_pull_policy);
        self.images.obtain(Wanted { name, policy, logins: &logins, asker, tell }).await
    }

    /// The logins for registries that a Pod brings along, and the names of the Secrets that hold none.
    async fn logins(&self, pod: &Pod) -> (Keyring, Vec<String>) {
        let namespace = pod.metadata.as_ref().map_or("", |metadata| &metadata.namespace);
        let (mut logins, mut missing) = (Keyring::default(), Vec::new());
        for reference in pod.spec.iter().flat_map(|spec| &spec.image_pull_secrets) {
            let secret = sources::find::<Secret>(&self.client, namespace, &reference.name).await.ok().flatten();
            let found = secret.and_then(|secret| match secret.r#type.as_str() {
                "kubernetes.io/dockerconfigjson" => Keyring::parse(secret.data.get(".dockerconfigjson")?).ok(),
                "kubernetes.io/dockercfg" => Keyring::parse_old(secret.data.get(".dockercfg")?).ok(),
                _ => None,
            });
            match found {
                Some(found) => logins.add(found),
                None => missing.push(reference.name.clone()),
            }
        }
        (logins, missing)
    }

    /// Works out a container's command line; reads what its variables name, now.
    pub async fn launch(
        &self,
        facts: &Facts<'_>,
        container: &Container,
        image: &Image,
        sandbox: &Sandbox,
    ) -> Result<Launch, CannotLaunch> {
        if self.runtime.is_simulated() {
            return Ok(Launch::default());
        }
        let sources = sources::read(&self.client, facts.namespace(), env::wanted(container)).await;
        let mut sources = sources.map_err(|error: Error| config_error(error.to_string()))?;
        sandbox.add_sources(facts, container, &mut sources)?;
        let mut launch = launch(container, &sources, image, facts)?;
        sandbox.attach_cache(facts.pod, container, &image.id, &launch.user).await?;
        sandbox.enter(facts.pod, container, &mut launch).await?;
        if !nix::unistd::geteuid().is_root() {
            rootless::adapt(&mut launch)?;
        }
        Ok(launch)
    }

    /// The latest start of each container of a Pod, where there is one.
    pub fn starts(&self, pod_uid: &str, pod: &Pod) -> Vec<StartId> {
        let containers = members(spec(pod)).map(|member| member.container.name.clone());
        let start = |container: String| {
            let number = self.runtime.latest(pod_uid, &container)?;
            Some(StartId { pod_uid: pod_uid.to_owned(), container, number })
        };
        containers.filter_map(start).collect()
    }

    /// What a start has written to the disk, beside the Pod's volumes.
    pub async fn on_disk(&self, id: &StartId) -> tree::Size {
        let Some(folder) = self.runtime.output(id) else { return tree::Size::default() };
        let work = move || tree::size(&folder, u64::MAX);
        threads::blocking(work).await.expect("looking at files does not panic")
    }

    /// The uids of all Pods that have left something on this node.
    pub async fn recorded(&self) -> Result<BTreeSet<String>, sandbox::Error> {
        let mut recorded = self.sandboxes.recorded()?;
        recorded.extend(self.runtime.recorded().await?);
        Ok(recorded)
    }

    /// Removes all that a Pod has left, including its records and logs. None of its containers may run.
    pub async fn forget(&self, pod_uid: &str) -> Result<(), sandbox::Error> {
        self.sandboxes.tear_down(pod_uid).await?;
        Ok(self.runtime.remove(pod_uid).await?)
    }
}
