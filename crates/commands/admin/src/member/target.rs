//! Which cluster a `member` command is for.

use std::path::PathBuf;

use clap::Args;
use cli::connection::Connection;
use client::Client;
use exit_code::Failure;

use crate::store::{StoreConnection, StoreSession, local_data_dir};

/// For commands that only the store serves.
#[derive(Debug, Args)]
pub struct StoreTarget {
    /// Data directory of a server on this machine that was set up by --init or --join
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    #[command(flatten)]
    store: StoreConnection,
}

/// For commands that the API serves, too.
#[derive(Debug, Args)]
pub struct AnyTarget {
    #[command(flatten)]
    pub store: StoreTarget,
    #[command(flatten)]
    api: Connection,
}

impl StoreTarget {
    pub async fn open(&self) -> Result<StoreSession, Failure> {
        match &self.data_dir {
            Some(data_dir) => self.store.with_data_dir(data_dir).open().await,
            None => self.store.open().await,
        }
    }
}

impl AnyTarget {
    /// The API's client; `None` if the command goes to the store.
    pub fn api(&self) -> Result<Option<Client>, Failure> {
        let names_store = self.store.data_dir.is_some() || self.store.store.is_named();
        if names_store || (!self.api.is_named() && local_data_dir().is_some()) {
            return Ok(None);
        }
        Ok(Some(self.api.open()?.client))
    }
}
