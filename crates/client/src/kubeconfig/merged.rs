//! The entries of several kubeconfig files. The first definition of a name wins as a whole, and so does the first
//! `current-context`.

use std::io::Read;
use std::path::{Path, PathBuf};

use serde_json::Value;

use super::error::KubeconfigError;

#[derive(Default)]
pub struct Merged {
    /// The paths as `KUBECONFIG` lists them, for messages.
    files: String,
    current_context: Option<String>,
    /// In the order of the files, so the first match of a name is its definition.
    entries: Vec<Entry>,
    contents: Vec<(PathBuf, Vec<u8>)>,
}

/// A named cluster, user or context.
#[derive(Clone)]
pub struct Entry {
    /// The file that defines it.
    pub file: PathBuf,
    kind: &'static str,
    pub name: String,
    pub settings: Value,
}

impl Merged {
    pub fn read(paths: &[PathBuf]) -> Result<Merged, KubeconfigError> {
        let files: Vec<_> = paths.iter().map(|path| path.to_string_lossy()).collect();
        let mut merged = Merged { files: files.join(":"), ..Merged::default() };
        for path in paths {
            let bytes = read_file(path).map_err(|source| KubeconfigError::Read { path: path.clone(), source })?;
            merged.add(path, &bytes)?;
            merged.contents.push((path.clone(), bytes));
        }
        Ok(merged)
    }

    /// Whether the files still have the content that was parsed.
    pub fn is_current(&self) -> bool {
        self.contents.iter().all(|(path, parsed)| read_file(path).is_ok_and(|bytes| bytes == *parsed))
    }

    fn add(&mut self, path: &Path, bytes: &[u8]) -> Result<(), KubeconfigError> {
        let malformed = |message: String| KubeconfigError::Parse { path: path.to_owned(), message };
        let file = manifest::read_one_untyped(bytes).map_err(|error| malformed(error.to_string()))?.value;
        if !file.is_object() && !file.is_null() {
            return Err(malformed("expected a mapping with clusters, contexts and users".to_owned()));
        }
        if let Some(kind) = file["kind"].as_str().filter(|kind| !["", "Config"].contains(kind)) {
            return Err(malformed(format!("its kind is {kind:?}, not \"Config\"")));
        }
        match &file["current-context"] {
            Value::String(name) if !name.is_empty() => drop(self.current_context.get_or_insert_with(|| name.clone())),
            Value::String(_) | Value::Null => {}
            _ => return Err(malformed("current-context must be a string".to_owned())),
        }
        for kind in ["cluster", "user", "context"] {
            let items = match &file[format!("{kind}s")] {
                Value::Array(items) => items.as_slice(),
                Value::Null => &[],
                _ => return Err(malformed(format!("{kind}s must be a list"))),
            };
            for (index, item) in items.iter().enumerate() {
                let (name, settings) = (&item["name"], &item[kind]);
                if !(item.is_object()
                    && (name.is_string() || name.is_null())
                    && (settings.is_object() || settings.is_null()))
                {
                    return Err(malformed(format!("{kind}s[{index}] must have a name and a mapping under {kind:?}")));
                }
                let name = name.as_str().unwrap_or_default().to_owned();
                self.entries.push(Entry { file: path.to_owned(), kind, name, settings: settings.clone() });
            }
        }
        Ok(())
    }

    /// The context of this name, or the current one.
    pub fn context(&self, name: Option<&str>) -> Result<&Entry, KubeconfigError> {
        let name = name.or(self.current_context.as_deref());
        self.find("context", name.unwrap_or_default()).map_err(|_| {
            let mut known: Vec<String> = self.contexts().map(|context| context.name.clone()).collect();
            known.sort();
            known.dedup();
            let files = self.files.clone();
            match name {
                Some(name) => KubeconfigError::NoContext { files, name: name.to_owned(), known },
                None => KubeconfigError::NoCurrentContext { files, known },
            }
        })
    }

    pub fn cluster(&self, name: &str) -> Result<&Entry, KubeconfigError> {
        self.find("cluster", name)
    }

    pub fn user(&self, name: &str) -> Result<&Entry, KubeconfigError> {
        self.find("user", name)
    }

    pub fn contexts(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(|entry| entry.kind == "context")
    }

    /// The settings of an entry with YAML's numbers and booleans, which [`Entry::settings`] has as strings.
    pub fn typed(&self, entry: &Entry) -> Value {
        let typed = || {
            let (_, bytes) = self.contents.iter().find(|(path, _)| *path == entry.file)?;
            let mut siblings = self.entries.iter().filter(|it| it.file == entry.file && it.kind == entry.kind);
            let index = siblings.position(|it| it.name == entry.name)?;
            Some(manifest::read_one(bytes).ok()?.value[format!("{}s", entry.kind)][index][entry.kind].clone())
        };
        typed().unwrap_or_else(|| entry.settings.clone())
    }

    fn find(&self, kind: &'static str, name: &str) -> Result<&Entry, KubeconfigError> {
        let found = self.entries.iter().find(|entry| entry.kind == kind && entry.name == name);
        found.ok_or_else(|| KubeconfigError::Undefined { files: self.files.clone(), kind, name: name.to_owned() })
    }
}

impl Entry {
    /// A string setting. An empty string counts as unset.
    pub fn text(&self, key: &str) -> Result<Option<&str>, KubeconfigError> {
        match &self.settings[key] {
            Value::Null => Ok(None),
            Value::String(text) => Ok(Some(text.as_str()).filter(|text| !text.is_empty())),
            _ => Err(self.invalid(format!("{key} must be a string"))),
        }
    }

    pub fn flag(&self, key: &str) -> Result<bool, KubeconfigError> {
        if let Value::Bool(flag) = self.settings[key] {
            return Ok(flag);
        }
        match self.text(key).map(|text| text.map(str::to_lowercase)).as_ref().map(Option::as_deref) {
            Ok(None | Some("false" | "no" | "n" | "off")) => Ok(false),
            Ok(Some("true" | "yes" | "y" | "on")) => Ok(true),
            _ => Err(self.invalid(format!("{key} must be true or false"))),
        }
    }

    /// Whether a setting of any type is present and not empty.
    pub fn has(&self, key: &str) -> bool {
        match &self.settings[key] {
            Value::Null => false,
            Value::String(text) => !text.is_empty(),
            Value::Array(items) => !items.is_empty(),
            Value::Object(members) => !members.is_empty(),
            Value::Bool(_) | Value::Number(_) => true,
        }
    }

    /// The text of the file that a setting names, relative to the kubeconfig that defines this entry. `check` suits its format.
    pub fn file_content(
        &self,
        key: &str,
        check: impl Fn(&text_file::Text<'_>) -> Result<String, text_file::Error>,
    ) -> Result<Option<String>, KubeconfigError> {
        let Some(name) = self.text(key)? else { return Ok(None) };
        let path = self.file.parent().unwrap_or(Path::new(".")).join(name);
        let content = read_file(&path).and_then(|bytes| Ok(check(&text_file::decode(&bytes))?));
        content.map(Some).map_err(|error| self.invalid(format!("{key}: cannot read {}: {error}", path.display())))
    }

    pub fn invalid(&self, problem: impl Into<String>) -> KubeconfigError {
        let (path, name) = (self.file.clone(), self.name.clone());
        KubeconfigError::Invalid { path, kind: self.kind, name, problem: problem.into() }
    }
}

fn read_file(path: &Path) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)?.take(manifest::MAX_BYTES as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > manifest::MAX_BYTES {
        return Err(std::io::Error::other(format!("it is larger than {} MiB", manifest::MAX_BYTES >> 20)));
    }
    Ok(bytes)
}
