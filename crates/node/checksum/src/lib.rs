//! Frames for records that are never synced, and are valid only in the boot and the directory that wrote them.
//!
//! A frame is a 4-byte length, a SHA-256 and a protobuf message. The hash also covers the boot ID and the directory's inode, so one
//! check rejects damage, a reboot and a copied directory. Acting on a copy would stop the containers of the original.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::{fs, io};

use prost::Message;
use ring::digest::{Context, Digest, SHA256, SHA256_OUTPUT_LEN};

#[derive(Clone, Default)]
pub struct Checksum {
    scope: String,
}

impl Checksum {
    pub fn of(data_dir: &Path) -> io::Result<Checksum> {
        let directory = fs::metadata(data_dir)?;
        Ok(Checksum { scope: format!("{}/{}/{}/", shim::process::boot_id()?, directory.dev(), directory.ino()) })
    }

    pub fn encode(&self, message: &impl Message) -> Vec<u8> {
        let body = message.encode_to_vec();
        let length = u32::try_from(body.len()).unwrap_or(u32::MAX).to_le_bytes();
        [&length[..], self.hash(&body).as_ref(), &body[..]].concat()
    }

    /// Takes the first frame off `bytes`. `None`: it is invalid or incomplete.
    pub fn decode<M: Message + Default>(&self, bytes: &mut &[u8]) -> Option<M> {
        let (length, rest) = bytes.split_first_chunk::<4>()?;
        let (hash, rest) = rest.split_at_checked(SHA256_OUTPUT_LEN)?;
        let (body, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        *bytes = rest;
        (self.hash(body).as_ref() == hash).then(|| M::decode(body).ok())?
    }

    fn hash(&self, body: &[u8]) -> Digest {
        let mut context = Context::new(&SHA256);
        context.update(self.scope.as_bytes());
        context.update(body);
        context.finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damaged_truncated_and_copied_frames_are_rejected() {
        let directories = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [own, copy] = directories.each_ref().map(|directory| Checksum::of(directory.path()).unwrap());
        let frame = own.encode(&"record".to_owned());
        assert_eq!(own.decode::<String>(&mut &frame[..]).unwrap(), "record");
        assert_eq!(copy.decode::<String>(&mut &frame[..]), None);
        for index in 0..frame.len() {
            let mut damaged = frame.clone();
            damaged[index] ^= 1;
            assert_eq!(own.decode::<String>(&mut &damaged[..]), None);
            assert_eq!(own.decode::<String>(&mut &frame[..index]), None);
        }
    }
}
