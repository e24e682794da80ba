//! Turns what was sent of a layer into a folder of the store.
//!
//! `raftsman-runtime unpack` does the work: it reads the layer from its stdin, and can touch nothing but its folder.
//! Decompression is its part too, for that is where strangers' bytes do harm.

use std::fs::File;
use std::io;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;

use tokio::io::AsyncWriteExt;
use tokio::process::{Child, ChildStdin, Command};

use crate::digest::Digest;
use crate::store::{Draft, Store};

/// A layer that is being unpacked.
pub struct Unpacking {
    // Dropped before the folder is removed, and ends then.
    program: Child,
    /// None when the program reads from a file.
    input: Option<ChildStdin>,
    draft: Draft,
}

impl Unpacking {
    /// What the program unpacks comes by `write` or from a file.
    pub fn begin(program: &Path, draft: Draft, file: Option<File>) -> Result<Unpacking, String> {
        let mut command = Command::new(program);
        command.arg("unpack").arg(draft.path()).env_clear().current_dir("/").kill_on_drop(true);
        command.stdin(file.map_or_else(Stdio::piped, Stdio::from)).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().map_err(|error| format!("{}: {error}", program.display()))?;
        Ok(Unpacking { input: child.stdin.take(), program: child, draft })
    }

    /// An error says that the program has ended; `finish` says why.
    pub async fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        match &mut self.input {
            Some(input) => input.write_all(bytes).await,
            None => Ok(()),
        }
    }

    /// The folder, and the digest of the tar that it was made of.
    pub async fn finish(self) -> Result<(Draft, Digest), String> {
        drop(self.input);
        let ended = self.program.wait_with_output().await.map_err(|error| error.to_string())?;
        let said = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
        match Digest::parse(&said(&ended.stdout)) {
            Ok(digest) if ended.status.success() => Ok((self.draft, digest)),
            _ if ended.stderr.is_empty() => Err(format!("unpacking failed with {}", ended.status)),
            _ => Err(said(&ended.stderr)),
        }
    }

    /// Puts the layer into the store, if its content is `expected`.
    pub async fn keep(self, store: &Arc<Store>, expected: &Digest) -> Result<(), String> {
        let (draft, digest) = self.finish().await?;
        if digest != *expected {
            return Err(format!("digest mismatch: the unpacked content has digest {digest}, expected {expected}"));
        }
        let store = store.clone();
        let kept = threads::blocking(move || store.keep_layer(&digest, &draft));
        kept.await.expect("keeping a layer does not panic").map_err(|error| format!("cannot store the layer: {error}"))
    }
}
