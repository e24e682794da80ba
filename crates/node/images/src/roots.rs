//! Folders that stand for images: `--image-root NAME=DIR`, and `*` for every other name.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use serde::Deserialize;

use crate::document::ImageConfig;
use crate::name::Name;

/// A folder and, from `DIR.json` beside it, how its containers run.
#[derive(Clone, Debug, PartialEq)]
pub struct Root {
    pub folder: PathBuf,
    pub config: ImageConfig,
}

#[derive(Clone, Debug, Default)]
pub struct Roots {
    by_name: BTreeMap<String, Root>,
    every: Option<Root>,
}

/// What `DIR.json` holds: the config itself, or the document around it that engines export.
#[derive(Deserialize)]
struct Document {
    config: Option<ImageConfig>,
}

impl Roots {
    /// Errors name the flag.
    pub fn load(flags: &[(String, PathBuf)]) -> Result<Roots, String> {
        let mut roots = Roots::default();
        for (name, folder) in flags {
            let wrong = |problem: String| format!("--image-root {name}={}: {problem}", folder.display());
            let root = Root {
                folder: fs::canonicalize(folder).map_err(|error| wrong(error.to_string()))?,
                config: load_config(&with_json(folder)).map_err(wrong)?,
            };
            match name.as_str() {
                "*" => roots.every = Some(root),
                _ => drop(roots.by_name.insert(Name::parse(name).map_err(wrong)?.to_string(), root)),
            }
        }
        Ok(roots)
    }

    pub fn find(&self, name: &Name) -> Option<&Root> {
        self.by_name.get(&name.to_string()).or(self.every.as_ref())
    }
}

fn with_json(folder: &Path) -> PathBuf {
    let mut name = folder.as_os_str().to_owned();
    name.push(".json");
    PathBuf::from(name)
}

fn load_config(path: &Path) -> Result<ImageConfig, String> {
    let bytes = match fs::read(path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(ImageConfig::default()),
        Err(error) => return Err(format!("{}: {error}", path.display())),
    };
    let text = text_file::decode(&bytes);
    let text = text.strict().map_err(|error| format!("{}: {error}", path.display()))?;
    let wrong = |error| format!("{} is not a valid OCI image config: {error}", path.display());
    let document: Document = serde_json::from_str(text).map_err(wrong)?;
    document.config.map_or_else(|| serde_json::from_str(text).map_err(wrong), Ok)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_lead_to_folders_with_their_config() {
        let dir = tempfile::tempdir().unwrap();
        let perl = dir.path().join("perl");
        fs::create_dir(&perl).unwrap();
        let config = r#"{"config":{"Cmd":["perl"],"Env":["A=1"],"WorkingDir":"/w","User":"7:8"}}"#;
        fs::write(dir.path().join("perl.json"), config).unwrap();
        let mut flags = vec![("perl:5.34".to_owned(), perl.clone())];
        let find = |flags: &[(String, PathBuf)], name: &str| {
            Roots::load(flags).unwrap().find(&Name::parse(name).unwrap()).cloned()
        };
        let root = find(&flags, "docker.io/library/perl:5.34").unwrap();
        assert_eq!(root.folder, fs::canonicalize(&perl).unwrap());
        assert_eq!(root.config.cmd, Some(vec!["perl".to_owned()]));
        assert_eq!((root.config.working_dir.as_str(), root.config.user.as_str()), ("/w", "7:8"));
        assert_eq!(find(&flags, "perl"), None, "another tag is another image");
        flags.push(("*".to_owned(), "/".into()));
        assert_eq!(find(&flags, "perl").unwrap().folder, Path::new("/"));
        assert_eq!(find(&flags, "perl:5.34").unwrap().folder, root.folder);
    }

    #[test]
    fn a_wrong_flag_says_what_is_wrong() {
        let error = Roots::load(&[("perl".to_owned(), "/no/such".into())]).unwrap_err();
        assert!(error.starts_with("--image-root perl=/no/such: No such file"), "{error}");
    }
}
