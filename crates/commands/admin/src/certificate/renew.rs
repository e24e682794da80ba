//! `raftsman certificate renew`: a kubeconfig through the API, or a server's files from the CA keys on its disk.

mod servers;

use std::path::{Path, PathBuf};

use chrono::Utc;
use clap::{ArgGroup, Args};
use cli::connection::{AFTER_EXPIRY, Connection, connect};
use data_dir::credentials::Credentials;
use data_dir::groups::ADMIN_GROUP;
use data_dir::kubeconfig::Server;
use data_dir::member::{Host, Installer, LOCAL_API, MemberFiles};
use data_dir::renew::{self, Method, RenewError};
use data_dir::{cluster, files, managed};
use exit_code::Failure;
use pki::{Keyring, Request, Settings, Subject};

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("server").multiple(true)))]
pub struct RenewArgs {
    /// Renew the certificates and admin.kubeconfig of the server with this data directory, whether it runs or not
    #[arg(long, value_name = "DIR", group = "server")]
    data_dir: Option<PathBuf>,
    /// The same for a server's PKI directory [default: DATA_DIR/pki]
    #[arg(long, value_name = "DIR", group = "server")]
    pki_dir: Option<PathBuf>,
    /// The offline store-ca.key, which a directory from `raftsman pki create` needs
    #[arg(long, value_name = "FILE", requires = "server")]
    store_ca_key: Option<PathBuf>,
    /// Admin kubeconfig to renew or create with the server's CA key [default: admin.kubeconfig in DATA_DIR, else in PKI_DIR]
    #[arg(long, value_name = "FILE", requires = "server")]
    admin_kubeconfig: Option<PathBuf>,
    #[command(flatten)]
    connection: Connection,
}

pub async fn run(args: RenewArgs) -> Result<(), Failure> {
    let Some(directory) = args.pki_dir.clone().or_else(|| args.data_dir.as_ref().map(|data| data.join("pki"))) else {
        match kubeconfig(&args.connection, true, Request::generate().map_err(Failure::failed)?).await? {
            Some(info) => {
                println!("Renewed the certificate of {} until {}", info.common_name, api::time::rfc3339(info.not_after))
            }
            None => println!("The kubeconfig has no client certificate. Its CA bundle is up to date."),
        }
        return Ok(());
    };
    let files = MemberFiles::at(&directory);
    let (keyring, host) = open(&files, args.store_ca_key.as_deref())?;
    let admin = args.admin_kubeconfig.unwrap_or_else(|| args.data_dir.unwrap_or(directory).join("admin.kubeconfig"));
    require_own(&admin, &keyring)?;
    let installer = Installer { keyring: &keyring, now: Utc::now(), force: true };
    let mut renewed = installer.member(&files, &host)?;
    installer.kubeconfig(&admin, &Subject::client("admin", ADMIN_GROUP), &Server::alone(&host.api_url))?;
    renewed.push(admin);
    let until = api::time::rfc3339(files.certificate("api.crt")?.not_after);
    renewed.iter().for_each(|path| println!("Renewed {} until {until}", path.display()));
    Ok(())
}

fn open(files: &MemberFiles, store_ca_key: Option<&Path>) -> Result<(Keyring, Host), Failure> {
    if managed::is_managed(files) {
        let managed = managed::open(files)?;
        return Ok((managed.keyring, managed.host));
    }
    let directory = files.folder().display();
    if !files.path("ca.key").exists() {
        return Err(Failure::Failed(format!(
            "{directory} has neither cluster.key nor ca.key, so it cannot issue certificates; name a server's directory with \
             --data-dir or --pki-dir. For a node, run `raftsman certificate readmit`"
        )));
    }
    // `dev` keeps the key.
    let own = Some(files.path("store-ca.key")).filter(|path| path.exists());
    let path = store_ca_key.or(own.as_deref()).ok_or_else(|| {
        Failure::Usage(format!(
            "{directory} is from `raftsman pki create`; pass the store-ca.key of that command with --store-ca-key"
        ))
    })?;
    let keys = files.plain_keys(files::read_key(path)?)?;
    let keyring = Keyring::import(&keys, &Settings { lifetime: cluster::LIFETIME, names: Vec::new() }, Utc::now());
    Ok((keyring.map_err(Failure::failed)?, Host::of_certificates(files, LOCAL_API)?))
}

/// A mistyped path must not cost the credentials of another cluster or user.
fn require_own(path: &Path, keyring: &Keyring) -> Result<(), Failure> {
    let is_admin = |info: pki::Info| {
        info.groups.iter().any(|group| group == ADMIN_GROUP) && keyring.api.issuer_of(&info).is_some()
    };
    if !path.exists() || Credentials::read(path).ok().and_then(|old| old.info()).is_some_and(is_admin) {
        return Ok(());
    }
    Err(Failure::Failed(format!(
        "{} is not an admin kubeconfig of this cluster; move it away, or choose another file with --admin-kubeconfig",
        path.display()
    )))
}

/// Updates the CA bundle and the servers of the selected kubeconfig, and renews its certificate `always` or if it is due. Returns the new one.
pub(super) async fn kubeconfig(
    connection: &Connection,
    always: bool,
    key: Request,
) -> Result<Option<pki::Info>, Failure> {
    let config = connection.config()?;
    let old = Credentials::of(&config);
    let paths = config.kubeconfigs();
    if let Some(info) = old.info().filter(|info| info.validity().is_expired(Utc::now())) {
        let at = api::time::rfc3339(info.not_after);
        return Err(Failure::Denied(format!(
            "the client certificate expired at {at}, so it cannot renew itself; {AFTER_EXPIRY}"
        )));
    }
    let client = connect(config.clone())?;
    let checked = client.check_certificate(&old.certificate).await?;
    let (listed, in_use) = (client.servers().await?, client.server().url);
    let renewed = if old.certificate.is_empty() || !(always || checked.renew) {
        renew::trust(&old, checked.ca_bundle, paths)?;
        None
    } else {
        match renew::exchange_for(key, &client, Method::Renew, &old, paths).await {
            Ok(new) => new.info(),
            Err(RenewError::Server(error)) => return Err(error.into()),
            Err(error) => return Err(Failure::failed(error)),
        }
    };
    if !paths.is_empty() {
        servers::update(connection, listed, &in_use).await?;
    }
    Ok(renewed)
}
