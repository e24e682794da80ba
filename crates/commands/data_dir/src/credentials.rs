//! The CA bundle, certificate and key of an existing kubeconfig: reading them, and replacing them in place.

use std::path::{Path, PathBuf};

use base64::{Engine, engine::general_purpose::STANDARD};
use pki::{Identity, Info};
use serde_json::{Map, Value};

use super::error::Error;
use super::files::{self, Access};
use super::sec1;

/// All PEM. What a kubeconfig does not have is empty.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Credentials {
    pub ca: String,
    pub certificate: String,
    pub key: String,
}

/// One value to replace, wherever a kubeconfig has it.
struct Change<'a> {
    /// The name of the field that holds a path. The inline field has the suffix `-data`.
    field: &'static str,
    old: &'a str,
    new: &'a str,
}

impl Credentials {
    pub fn new(ca: String, identity: Identity) -> Credentials {
        let key = sec1::from_pkcs8(identity.key.as_bytes()).unwrap_or(identity.key);
        Credentials { ca, certificate: identity.certificate, key }
    }

    pub fn of(config: &client::Config) -> Credentials {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let ca = config.ca.as_deref().map(text).unwrap_or_default();
        match &config.identity {
            client::Identity::Certificate { certificate, key } => {
                Credentials { ca, certificate: text(certificate), key: text(key) }
            }
            _ => Credentials { ca, ..Credentials::default() },
        }
    }

    /// Those of the current context.
    pub fn read(path: &Path) -> Result<Credentials, Error> {
        let config = client::Config::from_kubeconfig(path).map_err(|error| invalid(path, error))?;
        Ok(Credentials::of(&config))
    }

    /// The client certificate, if there is a readable one.
    pub fn info(&self) -> Option<Info> {
        Info::from_pem(&self.certificate).ok()
    }

    /// The text of a kubeconfig with the files that it names inline, so that it works in another directory.
    pub fn self_contained(path: &Path) -> Result<String, Error> {
        let own = Credentials::read(path)?;
        Ok(edit(path, &read_kubeconfig(path)?, &own.changes(&own))?.0)
    }

    fn changes<'a>(&'a self, new: &'a Credentials) -> [Change<'a>; 3] {
        [
            Change { field: "certificate-authority", old: &self.ca, new: &new.ca },
            Change { field: "client-certificate", old: &self.certificate, new: &new.certificate },
            Change { field: "client-key", old: &self.key, new: &new.key },
        ]
    }

    /// Replaces these credentials with `new` in the kubeconfig files that have them. Each file is replaced atomically.
    pub fn replace(&self, paths: &[PathBuf], new: &Credentials) -> Result<(), Error> {
        let mut changes = Vec::from(self.changes(new));
        changes.retain(|change| change.old != change.new);
        if changes.is_empty() {
            return Ok(());
        }
        let mut found = vec![false; changes.len()];
        let mut edited = Vec::new();
        for path in paths {
            let text = read_kubeconfig(path)?;
            let (new_text, here) = edit(path, &text, &changes)?;
            found.iter_mut().zip(here).for_each(|(found, here)| *found |= here);
            if new_text != text {
                // A symbolic link stays one.
                edited.push((path.canonicalize().unwrap_or_else(|_| path.clone()), new_text));
            }
        }
        if let (Some(path), false) = (paths.first(), found.iter().all(|found| *found)) {
            return Err(invalid(path, "its credentials changed during the renewal; try again"));
        }
        edited.iter().try_for_each(|(path, text)| files::write(path, text, Access::Owner))
    }

    /// Replaces the URL `old` in the clusters that have this CA.
    pub fn replace_server(&self, paths: &[PathBuf], old: &str, new: &str) -> Result<(), Error> {
        let is_old = |url: &str| url.trim().trim_start_matches("https://") == old.trim_start_matches("https://");
        for path in paths {
            let parse = |text: &str| manifest::read_one(text.as_bytes()).ok().map(|document| document.value);
            let text = read_kubeconfig(path)?;
            let mut document = parse(&text).ok_or_else(|| invalid(path, "it is not valid YAML"))?;
            let clusters = document.get_mut("clusters").and_then(Value::as_array_mut).into_iter().flatten();
            for cluster in clusters.filter_map(|entry| entry.get_mut("cluster")?.as_object_mut()) {
                let is_own = has_value(cluster, "certificate-authority", &self.ca, atomic_file::parent(path));
                if let Some(Value::String(urls)) = cluster.get_mut("server").filter(|_| is_own) {
                    *urls =
                        urls.split(',').map(|url| if is_old(url) { new } else { url }).collect::<Vec<_>>().join(",");
                }
            }
            if parse(&text).as_ref() != Some(&document) {
                // Replacing it in the text keeps comments and layout.
                let inline = Some(text.replace(old, new)).filter(|text| parse(text).as_ref() == Some(&document));
                let text = inline.unwrap_or_else(|| manifest::write(&document, manifest::Strings::OneLine));
                files::write(&path.canonicalize().unwrap_or_else(|_| path.clone()), &text, Access::Owner)?;
            }
        }
        Ok(())
    }
}

/// The text to edit. It is written back as UTF-8.
fn read_kubeconfig(path: &Path) -> Result<String, Error> {
    let bytes = files::read_bytes(path)?;
    match manifest::read_one_untyped(&bytes) {
        Err(error) if matches!(error.problem, manifest::Problem::Encoding(_)) => Err(invalid(path, error)),
        _ => Ok(text_file::decode(&bytes).lossy().to_owned()),
    }
}

/// The new text, and for each change whether it applied.
fn edit(path: &Path, text: &str, changes: &[Change<'_>]) -> Result<(String, Vec<bool>), Error> {
    // Replacing the values in the text keeps comments and layout.
    let inline = changes.iter().try_fold(text.to_owned(), |text, change| replace_inline(&text, change));
    if let Some(text) = inline {
        return Ok((text, vec![true; changes.len()]));
    }
    // The parser's message may quote a key.
    let document = manifest::read_one(text.as_bytes()).map_err(|_| invalid(path, "it is not valid YAML"))?;
    let mut document: Value = document.value;
    let mut found = vec![false; changes.len()];
    for (list, part) in [("clusters", "cluster"), ("users", "user")] {
        let entries = document.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten();
        for entry in entries.filter_map(|entry| entry.get_mut(part)?.as_object_mut()) {
            for (change, found) in changes.iter().zip(&mut found) {
                *found |= replace_field(entry, change, path.parent().unwrap_or(Path::new(".")));
            }
        }
    }
    if !found.contains(&true) {
        return Ok((text.to_owned(), found));
    }
    Ok((manifest::write(&document, manifest::Strings::OneLine), found))
}

/// `None` if the old value is not in the text as a whole word.
fn replace_inline(text: &str, change: &Change<'_>) -> Option<String> {
    let (old, new) = (STANDARD.encode(change.old), STANDARD.encode(change.new));
    let is_delimiter = |character: char| !character.is_ascii_alphanumeric() && !"+/=".contains(character);
    let replace = |piece: &str| match piece.strip_prefix(&old) {
        Some(rest) if !old.is_empty() && rest.chars().all(is_delimiter) => format!("{new}{rest}"),
        _ => piece.to_owned(),
    };
    let replaced: String = text.split_inclusive(is_delimiter).map(replace).collect();
    (replaced != text).then_some(replaced)
}

/// A value that was in a file of its own becomes inline, so that a certificate and its key change together.
fn replace_field(entry: &mut Map<String, Value>, change: &Change<'_>, directory: &Path) -> bool {
    let is_old = has_value(entry, change.field, change.old, directory);
    if is_old {
        entry.remove(change.field);
        entry.insert(format!("{}-data", change.field), STANDARD.encode(change.new).into());
    }
    is_old
}

/// Whether `FIELD-data`, or else the file that `FIELD` names, holds `expected`.
fn has_value(entry: &Map<String, Value>, field: &str, expected: &str, directory: &Path) -> bool {
    let text = |field: &str| entry.get(field).and_then(Value::as_str).filter(|text| !text.is_empty());
    let value = match text(&format!("{field}-data")) {
        Some(data) => STANDARD.decode(data.split_whitespace().collect::<String>()).ok(),
        None => text(field).and_then(|file| text_file::read_pem(&directory.join(file)).ok().map(String::into_bytes)),
    };
    value.is_some_and(|value| String::from_utf8_lossy(&value) == expected)
}

fn invalid(path: &Path, problem: impl ToString) -> Error {
    Error::Invalid { path: path.display().to_string(), problem: problem.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn credentials(ca: &str, certificate: &str, key: &str) -> Credentials {
        Credentials { ca: ca.into(), certificate: certificate.into(), key: key.into() }
    }

    const CONTEXT: &str = "current-context: a\ncontexts: [{name: a, context: {cluster: a, user: a}}]\n";

    #[test]
    fn inline_values_are_replaced_and_the_rest_of_the_text_stays() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("config");
        let text = |values: [&str; 3]| {
            let [ca, certificate, key] = values.map(|value| STANDARD.encode(value));
            // The other cluster's value begins with the old one.
            let other = STANDARD.encode("old-ca and more");
            format!(
                "# mine\r\n{CONTEXT}clusters:\n- {{name: a, cluster: {{server: 'https://a', certificate-authority-data: \"{ca}\"}}}}\n\
                 - {{name: b, cluster: {{server: 'https://b', certificate-authority-data: {other}}}}}\n\
                 users:\n- name: a\n  user:\n    client-certificate-data: {certificate}\r\n    client-key-data: {key}"
            )
        };
        std::fs::write(&path, text(["old-ca", "old-certificate", "old-key"])).unwrap();
        let (old, new) = (Credentials::read(&path).unwrap(), credentials("new-ca", "new-certificate", "new-key"));
        old.replace(std::slice::from_ref(&path), &new).unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), text(["new-ca", "new-certificate", "new-key"]));
        assert!(old.replace(&[path], &new).unwrap_err().to_string().contains("changed during the renewal"));
    }

    #[test]
    fn a_server_is_replaced_only_as_a_whole_url_and_in_its_own_cluster() {
        let directory = tempfile::tempdir().unwrap();
        let paths = [directory.path().join("config")];
        let document = |own: &str| {
            let clusters = [(own, "ours"), ("https://a:1", "theirs")].map(|(server, ca)| {
                serde_json::json!({"cluster": {"server": server, "certificate-authority-data": STANDARD.encode(ca)}})
            });
            serde_json::json!({"clusters": clusters})
        };
        std::fs::write(&paths[0], document("https://a:10, a:1").to_string()).unwrap();
        credentials("ours", "", "").replace_server(&paths, "https://a:1", "https://b:1").unwrap();
        let written = manifest::read_one(&std::fs::read(&paths[0]).unwrap()).unwrap();
        assert_eq!(written.value, document("https://a:10,https://b:1"));
    }

    #[test]
    fn values_in_other_files_become_inline_and_a_link_stays() {
        let directory = tempfile::tempdir().unwrap();
        let at = |name: &str| directory.path().join(name);
        ["ca", "crt", "key"].iter().for_each(|name| std::fs::write(at(name), format!("old {name}")).unwrap());
        let clusters = "clusters: [{name: a, cluster: {server: 'https://a', certificate-authority: ca}}]\n";
        std::fs::write(at("clusters"), format!("{CONTEXT}{clusters}")).unwrap();
        let users = "users: [{name: a, user: {client-certificate: crt, client-key: key}}, {name: 12e4567, user: {}}]";
        std::fs::write(at("users"), users).unwrap();
        std::os::unix::fs::symlink(at("users"), at("link")).unwrap();
        let paths = [at("clusters"), at("link")];
        let read = || Credentials::of(&client::Config::from_kubeconfigs(&paths, None).unwrap());
        let new = credentials(&"new ca".repeat(200), "new crt", "new key");
        read().replace(&paths, &new).unwrap();
        assert!(read() == new && at("link").is_symlink());
        assert_eq!(std::fs::read_to_string(at("key")).unwrap(), "old key");
        assert!(
            std::fs::read_to_string(at("users")).unwrap().contains("12e4567"),
            "a name that looks like a float stays"
        );
    }

    #[test]
    fn a_kubeconfig_from_any_editor_is_renewed() {
        let directory = tempfile::tempdir().unwrap();
        let paths = [directory.path().join("config")];
        let text = format!(
            "{CONTEXT}clusters: [{{name: a, cluster: {{server: 'https://a', certificate-authority: ca}}}}]\n\
         users: [{{name: a, user: {{}}}}]\n"
        );
        std::fs::write(directory.path().join("ca"), "\u{feff}old").unwrap();
        let mut forms = text_file::samples::saved_forms(&text);
        forms.push([b"# caf\xe9\n", text.as_bytes()].concat());
        for bytes in forms {
            std::fs::write(&paths[0], bytes).unwrap();
            Credentials::read(&paths[0]).unwrap().replace(&paths, &credentials("new", "", "")).unwrap();
            assert_eq!(Credentials::read(&paths[0]).unwrap().ca, "new");
        }
    }
}
