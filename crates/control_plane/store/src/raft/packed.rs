//! A command as bytes, for disk and for other members. Large ones are compressed: that takes less time than to write and send the
//! bytes that it saves. Their objects are mostly much alike, say 400 Jobs of CronJobs.

use bytes::Bytes;
use prost::Message;
use proto::raftsman_store_v1 as pb;

/// A smaller command is left as it is.
const PACK_FROM_BYTES: usize = 4 << 10;
/// A longer one is left as it is, too. So a damaged length can't take all memory.
const UNPACKED_BYTES_MAX: usize = 64 << 20;

#[derive(Clone, Debug)]
pub struct Packed {
    pub bytes: Bytes,
    /// The command's length before it was compressed; 0: it is not.
    pub unpacked: u32,
}

impl Packed {
    pub fn new(command: &pb::Command) -> Packed {
        let plain = command.encode_to_vec();
        match u32::try_from(plain.len()) {
            Ok(unpacked) if (PACK_FROM_BYTES..=UNPACKED_BYTES_MAX).contains(&plain.len()) => {
                Packed { bytes: lz4_flex::block::compress(&plain).into(), unpacked }
            }
            _ => Packed { bytes: plain.into(), unpacked: 0 },
        }
    }

    /// `None`: the bytes are no command.
    pub fn command(&self) -> Option<pb::Command> {
        let plain = match self.unpacked as usize {
            0 => self.bytes.clone(),
            length if length > UNPACKED_BYTES_MAX => return None,
            length => lz4_flex::block::decompress(&self.bytes, length).ok()?.into(),
        };
        pb::Command::decode(plain).ok()
    }
}

#[cfg(test)]
mod tests {
    use proto::etcdserverpb::PutRequest;

    use super::*;

    #[test]
    fn a_command_comes_out_as_it_went_in_and_a_large_one_is_small_between() {
        for (length, most) in [(10, 30), (PACK_FROM_BYTES, 100), (1 << 20, 1 << 13)] {
            let put = PutRequest { key: "a".into(), value: vec![7; length].into(), ..Default::default() };
            let command = pb::Command { origin: None, action: Some(pb::command::Action::Put(put)) };
            let packed = Packed::new(&command);
            assert!(packed.bytes.len() <= most, "{length}: {}", packed.bytes.len());
            assert_eq!(packed.command(), Some(command));
        }
    }

    #[test]
    fn what_is_damaged_is_no_command() {
        for unpacked in [0, 5, u32::MAX] {
            assert_eq!(Packed { bytes: Bytes::from_static(&[0xff; 9]), unpacked }.command(), None);
        }
    }
}
