//! A store between binding its ports and starting it.

use std::path::Path;

use data_dir::member::MemberFiles;
use exit_code::Failure;

use super::components::Components;
use super::listen::Bound;
use super::metrics::Metrics;
use super::ready::Ready;

/// A store that is yet to be started. Its ports are bound.
pub struct Store {
    pub config: store::Config,
    pub client: Bound,
    /// Where the other members serve clients, as long as nobody has told: on the port of this one.
    pub others: Vec<String>,
}

impl Store {
    /// A member alone, which nobody can join.
    pub fn alone(name: &str, data_dir: &Path, files: Option<&MemberFiles>, client: Bound) -> Result<Store, Failure> {
        let tls = files.map(|files| {
            files.require(&["store.crt", "store.key", "store-ca.crt"])?;
            let path = |name: &str| files.path(name);
            let (certificate, key, client_ca) = (path("store.crt"), path("store.key"), path("store-ca.crt"));
            Ok::<_, Failure>(store::Tls { certificate, key, client_ca })
        });
        let config = store::Config {
            name: name.to_owned(),
            data_dir: data_dir.join("store"),
            tls: tls.transpose()?,
            advertise_client: vec![client.url.clone()],
            ..Default::default()
        };
        Ok(Store { config, client, others: Vec::new() })
    }

    /// Adds what of a store's ports is for others to the ready line.
    pub fn tell(&self, ready: Ready) -> Ready {
        let ready = ready.with("client", self.config.advertise_client.join(","));
        match &self.config.peers {
            Some(peers) => ready.with("peer", peers.advertise.join(",")),
            None => ready,
        }
    }

    /// Starts it and waits until it serves.
    pub async fn start(self, components: &mut Components, metrics: &Metrics) -> Result<store::Ready, Failure> {
        let (config, listener) =
            (store::Config { metrics: metrics.store.clone(), ..self.config }, self.client.listener);
        let (dir, full_disk) = (config.data_dir.clone(), components.full_disk());
        let run = |said, stop| async move {
            let outcome = store::run(store::Config { ready: Some(said), ..config }, listener, stop).await;
            if outcome.as_ref().is_err_and(|error| store::is_disk_full(error, &dir)) {
                full_disk.get_or_init(|| dir);
            }
            outcome
        };
        components.start("store", run).await
    }
}
