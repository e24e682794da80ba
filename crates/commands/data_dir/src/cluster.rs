//! Making the credentials of a whole cluster (`pki create`) or of one machine (`dev`).

use std::path::{Path, PathBuf};
use std::time::Duration;

use chrono::{DateTime, Utc};
use pki::{Authority, Keyring, PlainKeys, Settings, Subject};

use super::error::Error;
use super::files::{self, Access};
use super::groups::{ADMIN_GROUP, MONITORING_GROUP, NODE_GROUP, SIMULATED_NODES};
use super::kubeconfig::{self, Server};
use super::member::{Host, Installer, LOCAL_API, MemberFiles};
use super::token::{self, TokenEntry, TokenFile};

/// The lifetime of the certificates of `pki create` and `dev`.
pub const LIFETIME: Duration = Duration::from_secs(365 * 86_400);
/// The store CA's key, which only `dev` keeps in a member's directory.
const STORE_CA_KEY: &str = "store-ca.key";

/// The bearer tokens that every cluster begins with. `USER.token` is for their holder.
const TOKENS: [(&str, &str); 2] = [("admin", ADMIN_GROUP), ("monitoring", MONITORING_GROUP)];

/// A control-plane member of a new cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberHosts {
    pub name: String,
    /// Names and addresses under which the others reach it; the first of each is written into kubeconfigs.
    pub hosts: Vec<String>,
}

/// Writes everything that a cluster of these members and nodes needs into `out`.
pub fn create(out: &Path, members: &[MemberHosts], nodes: &[String], now: DateTime<Utc>) -> Result<(), Error> {
    if out.join("ca.crt").exists() {
        return Err(Error::Exists { path: out.join("ca.crt").display().to_string() });
    }
    files::make_private_folder(out)?;
    let (keys, keyring) = generate(now)?;
    let installer = Installer { keyring: &keyring, now, force: true };
    let tokens = write_tokens(out)?;
    for member in members {
        let files = MemberFiles::at(&out.join(&member.name));
        write_member(&installer, &files, member, &keys)?;
        TokenFile::open(&files.path("tokens.json"))?.add(&tokens)?;
    }
    let servers: Vec<Server> = members.iter().map(server).collect();
    for node in nodes {
        let (path, user) = (out.join(format!("node-{node}.kubeconfig")), format!("system:node:{node}"));
        write_kubeconfig(&installer, &path, &Subject::client(&user, NODE_GROUP), &servers)?;
    }
    // Only `pki adopt` and `certificate renew` need it, so it belongs offline.
    files::write(&out.join(STORE_CA_KEY), &keys.store_ca_key, Access::Owner)?;
    write_kubeconfig(&installer, &out.join("admin.kubeconfig"), &Subject::client("admin", ADMIN_GROUP), &servers)?;
    files::write(&out.join("ca.crt"), &keys.ca, Access::Public)
}

fn generate(now: DateTime<Utc>) -> Result<(PlainKeys, Keyring), Error> {
    let (api, store) = (Authority::create("raftsman-api-ca", now)?, Authority::create("raftsman-store-ca", now)?);
    let keys = PlainKeys {
        ca: api.certificate().to_owned(),
        ca_key: api.key().to_owned(),
        store_ca: store.certificate().to_owned(),
        store_ca_key: store.key().to_owned(),
        service_account_key: pki::new_key()?.serialize_pem(),
    };
    let keyring = Keyring::import(&keys, &Settings { lifetime: LIFETIME, names: Vec::new() }, now)?;
    Ok((keys, keyring))
}

fn write_member(
    installer: &Installer<'_>,
    files: &MemberFiles,
    member: &MemberHosts,
    keys: &PlainKeys,
) -> Result<(), Error> {
    let host = Host { name: member.name.clone(), hosts: member.hosts.clone(), api_url: LOCAL_API.to_owned() };
    installer.member(files, &host)?;
    files::write(&files.path("ca.key"), &keys.ca_key, Access::Owner)?;
    files::write(&files.path("sa.key"), &keys.service_account_key, Access::Owner)
}

/// Replaces the whole file, which may be left from an earlier cluster with other servers.
fn write_kubeconfig(
    installer: &Installer<'_>,
    path: &Path,
    subject: &Subject<'_>,
    servers: &[Server],
) -> Result<(), Error> {
    files::remove(path)?;
    installer.kubeconfig(path, subject, servers).map(drop)
}

/// Where people and agents reach a member's API.
fn server(member: &MemberHosts) -> Server {
    let host = member.hosts.first().map_or("127.0.0.1", String::as_str);
    let url = match host.contains(':') {
        true => format!("https://[{host}]:6443"),
        false => format!("https://{host}:6443"),
    };
    Server { name: member.name.clone(), url }
}

/// Makes sure of `dev`'s credentials: `<data>/pki` for its one member, and the admin's at the top.
///
/// They are made in a folder beside and renamed, so a first start that is killed begins anew.
pub fn ensure_dev(data: &Path, now: DateTime<Utc>) -> Result<MemberFiles, Error> {
    let files = MemberFiles::at(&data.join("pki"));
    if files.folder().exists() {
        return Ok(files);
    }
    let draft = MemberFiles::at(&data.join("pki.new"));
    if draft.folder().exists() {
        std::fs::remove_dir_all(draft.folder()).map_err(|source| Error::File {
            verb: "remove",
            path: draft.folder().display().to_string(),
            source,
        })?;
    }
    let (keys, keyring) = generate(now)?;
    let installer = Installer { keyring: &keyring, now, force: true };
    write_member(&installer, &draft, &MemberHosts { name: "dev".to_owned(), hosts: Vec::new() }, &keys)?;
    files::write(&draft.path(STORE_CA_KEY), &keys.store_ca_key, Access::Owner)?;
    TokenFile::open(&draft.path("tokens.json"))?.add(&write_tokens(data)?)?;
    let admin = Subject::client("admin", ADMIN_GROUP);
    write_kubeconfig(&installer, &data.join("admin.kubeconfig"), &admin, &Server::alone(LOCAL_API))?;
    std::fs::rename(draft.folder(), files.folder()).map_err(|source| Error::File {
        verb: "create",
        path: files.folder().display().to_string(),
        source,
    })?;
    Ok(files)
}

/// The CAs of `dev`. Earlier releases discarded the store CA's key. That CA is replaced, which affects no other machine.
pub fn dev_keyring(files: &MemberFiles, settings: &Settings, now: DateTime<Utc>) -> Result<Keyring, Error> {
    let mut keys = files.plain_keys(files::read_pem(&files.path(STORE_CA_KEY)).unwrap_or_default())?;
    if Authority::open(&keys.store_ca, &keys.store_ca_key).is_err() {
        let store = Authority::create("raftsman-store-ca", now)?;
        (keys.store_ca, keys.store_ca_key) = (store.certificate().to_owned(), store.key().to_owned());
        files::write(&files.path(STORE_CA_KEY), &keys.store_ca_key, Access::Owner)?;
        files::write(&files.path("store-ca.crt"), &keys.store_ca, Access::Public)?;
    }
    let invalid = |source| Error::Certificate { path: files.folder().display().to_string(), source };
    Keyring::import(&keys, settings, now).map_err(invalid)
}

/// Whose kubeconfig an agent uses.
pub enum Node<'a> {
    Named(&'a str),
    /// Many simulated nodes in one process.
    Simulated,
}

/// Makes sure of the kubeconfig of a node of `dev` and returns its path.
pub fn ensure_node(files: &MemberFiles, node: &Node<'_>, server: &str, now: DateTime<Utc>) -> Result<PathBuf, Error> {
    let path = match node {
        Node::Named(name) => files.path(&format!("node-{name}.kubeconfig")),
        Node::Simulated => files.path("simulated-nodes.kubeconfig"),
    };
    if !path.exists() {
        let (user, group) = match node {
            Node::Named(name) => (format!("system:node:{name}"), NODE_GROUP),
            Node::Simulated => (SIMULATED_NODES.to_owned(), SIMULATED_NODES),
        };
        let keyring = match super::managed::is_managed(files) {
            true => super::managed::open(files)?.keyring,
            false => dev_keyring(files, &Settings { lifetime: LIFETIME, names: Vec::new() }, now)?,
        };
        let installer = Installer { keyring: &keyring, now, force: true };
        installer.kubeconfig(&path, &Subject::client(&user, group), &Server::alone(server))?;
    }
    point_at(&path, server)?;
    Ok(path)
}

/// Writes the API's present URL into a kubeconfig of ours, and converts a key that version 0.1.0 has written.
pub fn point_at(path: &Path, server: &str) -> Result<(), Error> {
    let text = files::read(path)?;
    let changed = kubeconfig::with_sec1_keys(&kubeconfig::with_server(&text, server));
    if changed == text {
        return Ok(());
    }
    files::write(path, &changed, Access::Owner)
}

/// Draws the tokens and writes them into `folder`, each for its holder. Returns what the API servers keep of them.
fn write_tokens(folder: &Path) -> Result<Vec<TokenEntry>, Error> {
    let write = |(user, group): (&str, &str)| {
        let name = format!("{user}.token");
        let token = token::draw(user, &[group.to_owned()], None, &name, &mut rand::rng());
        files::write(&folder.join(&name), &format!("{}\n", token.secret), Access::Owner)?;
        Ok(token.entry)
    };
    TOKENS.into_iter().map(write).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_cluster_gets_every_file_that_the_interface_names() {
        let folder = tempfile::tempdir().unwrap();
        let out = folder.path().join("pki");
        let members = [MemberHosts { name: "a".into(), hosts: vec!["10.0.0.1".into(), "a.example".into()] }];
        create(&out, &members, &["n1".into()], Utc::now()).unwrap();
        for name in
            ["a/ca.crt", "a/api.crt", "a/store-ca.crt", "a/store.crt", "a/peer.crt", "a/store-client.crt", "ca.crt"]
        {
            assert_eq!(mode(&out.join(name)), 0o644, "{name}");
        }
        for name in [
            "a/api.key",
            "a/store.key",
            "a/peer.key",
            "a/store-client.key",
            "a/ca.key",
            "a/sa.key",
            "a/tokens.json",
            "a/control-plane.kubeconfig",
            "admin.kubeconfig",
            "admin.token",
            "monitoring.token",
            "node-n1.kubeconfig",
        ] {
            assert_eq!(mode(&out.join(name)), 0o600, "{name}");
        }
        let admin = std::fs::read_to_string(out.join("admin.kubeconfig")).unwrap();
        assert!(admin.contains("server: https://10.0.0.1:6443"), "{admin}");
        let again = create(&out, &members, &[], Utc::now()).unwrap_err();
        assert!(again.to_string().contains("already exists"), "{again}");
    }

    #[test]
    fn dev_keeps_its_credentials_over_a_restart() {
        let data = tempfile::tempdir().unwrap();
        let now = Utc::now();
        // A first start that died half way left this behind.
        std::fs::create_dir(data.path().join("pki.new")).unwrap();
        let files = ensure_dev(data.path(), now).unwrap();
        let first = std::fs::read(files.path("ca.crt")).unwrap();
        let token = std::fs::read(data.path().join("admin.token")).unwrap();
        let again = ensure_dev(data.path(), now).unwrap();
        assert_eq!(first, std::fs::read(again.path("ca.crt")).unwrap());
        assert_eq!(token, std::fs::read(data.path().join("admin.token")).unwrap());
        let node = ensure_node(&again, &Node::Named("n1"), "https://127.0.0.1:7", now).unwrap();
        assert!(std::fs::read_to_string(node).unwrap().contains("https://127.0.0.1:7"));
    }

    fn mode(path: &Path) -> u32 {
        std::fs::metadata(path).unwrap().permissions().mode() & 0o777
    }
}
