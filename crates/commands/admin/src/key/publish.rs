//! `raftsman key publish`

use apiserver::auth::{ISSUER, Issuer};
use atomic_file::{DEFAULT_MODE, Durability, parent, write_atomic};
use client::Client;
use exit_code::Failure;
use proto::raftsman_v1::KeyPublication;
use server::backup::location::Location;
use server::backup::s3::{Bucket, S3Flags};

use crate::status::key_ids;

pub async fn run(client: &Client, location: &Location, s3: &S3Flags) -> Result<(), Failure> {
    let found = client.token_issuer().await?;
    let key_ids = key_ids(found.key_set.as_bytes()).unwrap_or_default();
    for (path, json) in [(Issuer::KEY_SET_PATH, found.key_set), (Issuer::CONFIGURATION_PATH, found.configuration)] {
        match location {
            Location::S3(url) => Bucket::open(url, s3)?.put_json(url, path, json).await?,
            Location::Path(directory) => {
                let file = directory.join(path);
                let written = std::fs::create_dir_all(parent(&file))
                    .and_then(|()| write_atomic(&file, json, DEFAULT_MODE, Durability::Synced));
                written.map_err(server::backup::Error::file("write", &file))?;
            }
        }
        println!("Wrote {location}/{path}");
    }
    let location = match location {
        Location::Path(path) => std::path::absolute(path).map_err(Failure::failed)?.display().to_string(),
        Location::S3(url) => url.to_string(),
    };
    if let Err(error) = client.record_publication(KeyPublication { location, key_ids }).await {
        eprintln!("Warning: cannot record this for `raftsman status`, which needs an admin: {error}");
    }
    match found.issuer.as_str() {
        ISSUER => {
            eprintln!("Warning: no cloud can reach the issuer {ISSUER}; set --service-account-issuer on every server")
        }
        issuer => println!("Both must be readable without credentials below {issuer}"),
    }
    Ok(())
}
