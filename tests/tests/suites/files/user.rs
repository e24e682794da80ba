//! A tenant at a laptop: a kubeconfig with the role `edit`, and a working directory.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use tempfile::TempDir;
use tests::cluster::Client;
use tests::process::{Ran, binary, text};

pub struct User {
    home: TempDir,
}

impl User {
    /// Named like the namespace of `admin`.
    pub fn add(admin: &Client) -> User {
        let user = User { home: tempfile::tempdir().unwrap() };
        fs::create_dir(user.path("")).unwrap();
        admin.raftsman(&["user", "add", &admin.namespace, "--role", "edit", "--out", text(&user.kubeconfig())]).ok();
        user
    }

    pub fn kubeconfig(&self) -> PathBuf {
        self.home.path().join("kubeconfig")
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.home.path().join("project").join(name)
    }

    pub fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::write(self.path(name), content).unwrap();
    }

    #[track_caller]
    pub fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    /// Runs `raftsman WORDS`. What follows ` -- ` is a shell script.
    pub fn run(&self, line: &str) -> Ran {
        let (words, script) = line.split_once(" -- ").map_or((line, None), |(words, script)| (words, Some(script)));
        let mut command = Command::new(binary("raftsman"));
        command
            .args(words.split(' '))
            .args(script.iter().flat_map(|script| ["--image", "any", "--", "sh", "-ec", script]));
        command.env("RAFTSMAN_KUBECONFIG", self.kubeconfig()).env("XDG_CACHE_HOME", self.home.path());
        Ran::run(command.current_dir(self.path("")))
    }

    /// Returns the digest.
    #[track_caller]
    pub fn upload(&self, name: &str) -> String {
        self.run(&format!("files upload {name}")).ok().trim().to_owned()
    }
}
