//! The content of stored objects.
//!
//! A log is a length-delimited `LogRun`, a checksum of all other bytes, and a `PackedLog`. The checksum is encoded as a field that
//! `PackedLog` does not have, so servers of 0.5.0, which write none, skip it. A part is only a `PackedLog`, with its digest in its name.

use bytes::Bytes;
use container_log::{packed, parts};
use prost::Message;
use proto::raftsman_v1::{LogRun, PackedLog};

use super::name;

/// Field 6, with 32 bits.
const CHECKSUM_TAG: u8 = 0x35;
/// Field 1 of `PackedLog`.
const BLOCKS_TAG: u8 = 0x0a;

pub fn encode(run: &LogRun, log: &PackedLog) -> Bytes {
    let header = run.encode_length_delimited_to_vec();
    let log = log.encode_to_vec();
    [&header[..], &[CHECKSUM_TAG], &checksum(&header, &log), &log].concat().into()
}

pub fn decode(mut object: &[u8]) -> Result<(LogRun, PackedLog), prost::DecodeError> {
    Ok((LogRun::decode_length_delimited(&mut object)?, PackedLog::decode(object)?))
}

fn checksum(header: &[u8], log: &[u8]) -> [u8; 4] {
    crc32c::crc32c_append(crc32c::crc32c(header), log).to_le_bytes()
}

/// Whether the log that starts with these bytes may have parts.
pub fn may_have_parts(mut start: &[u8]) -> bool {
    LogRun::decode_length_delimited(&mut start).is_ok()
        && matches!(start, [CHECKSUM_TAG, _, _, _, _, tag, ..] if *tag != BLOCKS_TAG)
}

/// Whether this is the undamaged content of an object with one of these names.
pub async fn is_intact(names: &[String], object: &Bytes) -> bool {
    let names = names.to_vec();
    let object = object.clone();
    threads::blocking(move || names.iter().any(|name| is_content_of(name, &object))).await.unwrap_or(false)
}

/// Blocking, because a log without a checksum is decompressed.
fn is_content_of(name: &str, object: &[u8]) -> bool {
    if let Some(digest) = name::digest_in(name) {
        return PackedLog::decode(object).is_ok_and(|part| parts::describe(&part.blocks).digest == digest);
    }
    let mut rest = object;
    if !LogRun::decode_length_delimited(&mut rest).is_ok_and(|run| name::object(&run) == name) {
        return false;
    }
    match rest.split_first_chunk::<5>() {
        Some(([CHECKSUM_TAG, stored @ ..], log)) => *stored == checksum(&object[..object.len() - rest.len()], log),
        _ => PackedLog::decode(rest).is_ok_and(|log| packed::is_intact(&log)),
    }
}

#[cfg(test)]
mod tests {
    use proto::raftsman_v1::PackedLogBlock;

    use super::*;

    #[test]
    fn any_changed_byte_is_found() {
        let run = LogRun { pod: "p".into(), reason: "Completed".into(), ..LogRun::default() };
        let blocks = vec![PackedLogBlock { file: 1, offset: 0, length: 9, data: vec![7; 20] }];
        let part = PackedLog { blocks, ..PackedLog::default() };
        let described = parts::describe(&part.blocks);
        let part_name = name::part(&run, &described.digest);
        let manifest = PackedLog { parts: vec![described], ..PackedLog::default() };
        let log = encode(&run, &part);
        assert_eq!(decode(&log).unwrap(), (run.clone(), part.clone()));
        assert!(may_have_parts(&encode(&run, &manifest)) && !may_have_parts(&log));
        for (name, object) in [(name::object(&run), log.to_vec()), (part_name, part.encode_to_vec())] {
            assert!(is_content_of(&name, &object) && !is_content_of(&name, &object[..object.len() - 1]));
            for position in 0..object.len() {
                let mut changed = object.clone();
                changed[position] ^= 0xff;
                assert!(!is_content_of(&name, &changed), "{name} {position}");
            }
        }
    }

    #[test]
    fn a_log_without_a_checksum_is_checked_by_its_blocks() {
        let run = LogRun::default();
        for (length, is_intact) in [(0, true), (9, false)] {
            let blocks = vec![PackedLogBlock { length, ..PackedLogBlock::default() }];
            let log = PackedLog { blocks, ..PackedLog::default() };
            let object = [run.encode_length_delimited_to_vec(), log.encode_to_vec()].concat();
            assert_eq!(is_content_of(&name::object(&run), &object), is_intact);
        }
    }
}
