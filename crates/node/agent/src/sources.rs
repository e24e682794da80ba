//! The ConfigMaps and Secrets that Pods name, read from the API server.

use std::sync::Arc;

use client::{Client, Error, Resource};
use reqwest::Url;

use crate::launch::env::{Sources, Wanted};

/// Reads them all as they are now.
pub async fn read(client: &Client, namespace: &str, wanted: Wanted) -> Result<Sources, Error> {
    let mut sources = Sources { server: address(&client.server().url), ..Sources::default() };
    for name in wanted.config_maps {
        let found = find(client, namespace, &name).await?;
        sources.config_maps.insert(name, found);
    }
    for name in wanted.secrets {
        let found = find(client, namespace, &name).await?;
        sources.secrets.insert(name, found);
    }
    Ok(sources)
}

/// `None`: there is none of that name.
pub async fn find<K: Resource>(client: &Client, namespace: &str, name: &str) -> Result<Option<Arc<K>>, Error> {
    match client.get::<K>(namespace, name).await {
        Ok(object) => Ok(Some(Arc::new(object))),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error),
    }
}

/// Host and port of a server that client libraries can use: they insist on https.
fn address(url: &str) -> Option<(String, String)> {
    let url: Url = url.parse().ok().filter(|url: &Url| url.scheme() == "https")?;
    Some((url.host_str()?.trim_matches(['[', ']']).to_owned(), url.port_or_known_default()?.to_string()))
}
