//! The cluster, user and context of a sign-in, in a kubeconfig that may hold others. All three have the same name.

use std::io::{self, Read};
use std::path::{Path, PathBuf};

use base64::prelude::{BASE64_STANDARD, Engine};
use data_dir::files::{self, Access};
use exit_code::Failure;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::saved::{PLUGIN_VERSION, cannot};
use crate::connection::{Connection, variable};

const KINDS: [&str; 3] = ["cluster", "user", "context"];
const GET_TOKEN: &str = "--get-token";

pub struct Kubeconfig {
    path: PathBuf,
    document: Value,
    pub context: String,
}

impl Kubeconfig {
    /// Selects `--context`, else `name`, else the current context. Fails if that has other credentials, which must not be lost.
    pub fn read(connection: &Connection, name: Option<&str>) -> Result<Kubeconfig, Failure> {
        let mut files =
            connection.files_to_edit().iter().map(|path| Kubeconfig::open(path)).collect::<Result<Vec<_>, _>>()?;
        if files.is_empty() {
            return Err(Failure::Usage("HOME is not set; pass --kubeconfig".to_owned()));
        }
        let current = files.iter().map(|file| file.context.as_str()).find(|current| !current.is_empty());
        let context = connection.context_flag().or(name).or(current).unwrap_or_default().to_owned();
        files.iter_mut().for_each(|file| file.context.clone_from(&context));
        let defining = files.iter().position(|file| KINDS.iter().any(|kind| !file.entry(kind).is_null()));
        let this = files.swap_remove(defining.unwrap_or(0));
        if defining.is_some() && this.named_token_file().is_none() {
            let path = this.path.display();
            return Err(Failure::Usage(format!(
                "{context:?} in {path} is not from `raftsman login`; name another --context"
            )));
        }
        Ok(this)
    }

    /// With its own current context.
    fn open(path: &Path) -> Result<Kubeconfig, Failure> {
        // A symbolic link stays one.
        let path =
            path.canonicalize().or_else(|_| std::path::absolute(path)).map_err(|error| cannot("find", path, &error))?;
        let document = parse(&path)?;
        Ok(Kubeconfig { context: document["current-context"].as_str().unwrap_or_default().to_owned(), path, document })
    }

    fn entry(&self, kind: &str) -> &Value {
        let mut entries = self.document[format!("{kind}s")].as_array().into_iter().flatten();
        entries.find(|entry| entry["name"] == self.context).map_or(&Value::Null, |entry| &entry[kind])
    }

    pub fn server(&self) -> Option<String> {
        self.entry("cluster")["server"].as_str().map(str::to_owned)
    }

    pub fn ca(&self) -> Option<Vec<u8>> {
        BASE64_STANDARD.decode(self.entry("cluster")["certificate-authority-data"].as_str()?).ok()
    }

    fn named_token_file(&self) -> Option<&str> {
        let args = &self.entry("user")["exec"]["args"];
        args[2].as_str().filter(|_| args[1] == GET_TOKEN)
    }

    /// Each context has its own, so that no cluster is sent the token for another.
    pub fn token_file(&self) -> Result<PathBuf, Failure> {
        if let Some(named) = self.named_token_file() {
            return Ok(named.into());
        }
        let home = || variable("HOME").map(|home| Path::new(&home).join(".local/state"));
        let state = variable("XDG_STATE_HOME").map(PathBuf::from).or_else(home).filter(|path| path.is_absolute());
        let state = state.ok_or_else(|| Failure::Usage("set HOME or XDG_STATE_HOME to an absolute path".to_owned()))?;
        let digest = Sha256::digest(format!("{}\n{}", self.path.display(), self.context));
        Ok(state.join(format!("raftsman/logins/{digest:.16x}.json")))
    }

    /// Settings that the user has added to the three entries stay.
    pub fn write(mut self, cluster: &client::Config, namespace: Option<&str>) -> Result<(), Failure> {
        let (name, program) = (self.context.clone(), invoked_path().map_err(Failure::failed)?);
        let [mut server, mut user, mut context] =
            KINDS.map(|kind| json!(self.entry(kind).as_object().cloned().unwrap_or_default()));
        server["server"] = json!(cluster.servers[0]);
        server["certificate-authority-data"] = json!(cluster.ca.as_ref().map(|ca| BASE64_STANDARD.encode(ca)));
        user["exec"] = json!({
            "apiVersion": PLUGIN_VERSION,
            "command": program.to_string_lossy(),
            "args": ["login", GET_TOKEN, self.token_file()?.to_string_lossy()],
            "interactiveMode": "Never",
        });
        (context["cluster"], context["user"]) = (json!(name), json!(name));
        if let Some(namespace) = namespace {
            context["namespace"] = json!(namespace);
        }
        for (kind, settings) in KINDS.into_iter().zip([server, user, context]) {
            let list = &mut self.document[format!("{kind}s")];
            let others = list.as_array().into_iter().flatten().filter(|entry| entry["name"] != name).cloned();
            *list = others.chain([json!({"name": name, kind: settings})]).collect();
        }
        self.document["current-context"] = json!(name);
        std::fs::create_dir_all(atomic_file::parent(&self.path))
            .map_err(|error| cannot("write", &self.path, &error))?;
        files::write(&self.path, &manifest::write(&self.document, manifest::Strings::OneLine), Access::Owner)?;
        println!("The current context of {} is {name}.", self.path.display());
        Ok(())
    }
}

/// This binary's path with its symbolic links, because an upgrade may remove their present target.
fn invoked_path() -> io::Result<PathBuf> {
    let (target, name) = (std::env::current_exe()?, PathBuf::from(std::env::args_os().next().unwrap_or_default()));
    let candidates = if name.components().count() > 1 {
        vec![name]
    } else {
        std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()).map(|it| it.join(&name)).collect()
    };
    // macOS does not resolve the links.
    let target = target.canonicalize().unwrap_or(target);
    let found = candidates.into_iter().find(|path| path.canonicalize().is_ok_and(|path| path == target));
    std::path::absolute(found.unwrap_or(target))
}

/// A file that is missing or empty is a new kubeconfig.
fn parse(path: &Path) -> Result<Value, Failure> {
    let invalid =
        || Failure::Failed(format!("{} is not a kubeconfig; choose another file with --kubeconfig", path.display()));
    if path.exists() && !path.is_file() {
        return Err(invalid());
    }
    let mut bytes = Vec::new();
    match std::fs::File::open(path).and_then(|file| file.take(manifest::MAX_BYTES as u64 + 1).read_to_end(&mut bytes)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(cannot("read", path, &error)),
        _ => {}
    }
    let document = manifest::read_one(&bytes).map_err(|error| cannot("read", path, &error))?.value;
    let is_list = |kind: &&str| matches!(document[format!("{kind}s")], Value::Null | Value::Array(_));
    let is_config = document.get("kind").map_or(document["contexts"].is_array(), |kind| kind == "Config");
    match document {
        Value::Null => Ok(json!({"apiVersion": "v1", "kind": "Config"})),
        _ if is_config && KINDS.iter().all(is_list) => Ok(document),
        _ => Err(invalid()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_kind_of_file_is_never_rewritten() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (text, is_valid) in
            [("", true), ("kind: Config", true), ("foo: 1", false), ("[1]", false), ("kind: Config\nusers: 1", false)]
        {
            std::fs::write(&file, text).unwrap();
            assert_eq!(parse(file.path()).is_ok(), is_valid, "{text}");
        }
    }
}
