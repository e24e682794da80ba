//! A packed log reads like the files that it was made of.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{fs, io};

use proto::raftsman_v1::{PackedLog, PackedLogBlock, PackedLogPart};
use shim::output::{Files, Stream, Timestamps};

use super::bookmark::Bookmark;
use super::lines::Selection;
use super::packed::{Invalid, is_intact, pack, validate};
use super::parts::{self, PART_BYTES_MAX, Source};
use super::read::{Loss, Reader, Request};

const LINES: usize = 30_000;

/// Six files, most of several blocks, with both streams, lines in parts and an unfinished line.
fn log(segments: u64) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let mut files = Files::create(dir.path().to_owned(), 100_000, segments).unwrap();
    let (mut streams, mut times) = ([Stream::new("stdout"), Stream::new("stderr")], Timestamps::default());
    let mut records = Vec::new();
    for line in 0..LINES {
        let padding = "x".repeat(if line % 5000 == 1 { 40_000 } else { 0 });
        streams[usize::from(line % 7 == 0)].feed(
            format!("line {line}{padding}\n").as_bytes(),
            &mut times,
            &mut records,
        );
    }
    streams[0].feed(b"unfinished", &mut times, &mut records);
    streams[0].finish(&mut times, &mut records);
    files.append(&records);
    files.await_compression();
    fs::write(dir.path().join("exit"), "").unwrap();
    dir
}

async fn read(mut reader: Reader) -> io::Result<(String, Vec<Loss>)> {
    let (mut text, mut losses) = (Vec::new(), Vec::new());
    while let Some(chunk) = reader.next_chunk().await? {
        text.extend(chunk.data);
        losses.extend(chunk.loss);
    }
    Ok((String::from_utf8(text).unwrap(), losses))
}

/// Packs each part when it is needed, and counts them.
struct OnDemand(PathBuf, Arc<AtomicUsize>);

impl Source for OnDemand {
    fn load(&self, part: &PackedLogPart) -> io::Result<PackedLog> {
        self.1.fetch_add(1, Ordering::Relaxed);
        parts::pack(&self.0, part)
    }
}

fn open(dir: &Path, log: &PackedLog, request: Request, resume: Option<Bookmark>) -> Reader {
    Reader::open_packed(log.clone(), Box::new(OnDemand(dir.to_owned(), Arc::default())), request, resume).unwrap()
}

#[tokio::test]
async fn every_option_gives_the_same_result_as_on_the_node() {
    let select = |selection| Request { selection, ..Request::default() };
    let tail = |lines| Request { tail: Some(lines), follow: true, ..Request::default() };
    let requests = [
        select(Selection { timestamps: true, ..Selection::default() }),
        select(Selection { since: Some("1970-01-01T00:00:00.000025000Z".into()), ..Selection::default() }),
        select(Selection { limit: Some(100_001), ..Selection::default() }),
        tail(0),
        tail(3),
        tail(12_000),
        tail(2 * LINES),
    ];
    for (dir, is_whole) in [(log(10), true), (log(2), false)] {
        let dir = dir.path();
        let single = pack(dir).unwrap();
        assert_eq!(single.is_some(), is_whole);
        let manifest = parts::manifest(dir).unwrap();
        for request in &requests {
            let live = read(Reader::open(dir.to_owned(), request.clone()).unwrap()).await.unwrap();
            for packed in single.iter().chain([&manifest]) {
                assert!(live == read(open(dir, packed, request.clone(), None)).await.unwrap(), "{request:?}");
            }
        }
    }
}

#[test]
fn a_log_without_parts_has_no_line_that_released_servers_take_for_damage() {
    let packed = pack(log(10).path()).unwrap().unwrap();
    let content: Vec<u8> = packed.blocks.iter().flat_map(|block| zstd::decode_all(&block.data[..]).unwrap()).collect();
    let markers: Vec<&str> = str::from_utf8(&content).unwrap().lines().filter(|line| line.starts_with('#')).collect();
    assert_eq!(markers, ["#continued"; 5]);
}

#[tokio::test]
async fn a_read_from_the_node_continues_in_the_archive_and_a_cut_is_reported() {
    let dir = log(10);
    let dir = dir.path();
    let on_node = || Reader::open(dir.to_owned(), Request::default()).unwrap();
    let whole = read(on_node()).await.unwrap().0;
    let mut live = on_node();
    let first = String::from_utf8(live.next_chunk().await.unwrap().unwrap().data).unwrap();
    let mut manifest = parts::manifest(dir).unwrap();
    for packed in [&pack(dir).unwrap().unwrap(), &manifest] {
        let rest = read(open(dir, packed, Request::default(), Some(live.bookmark()))).await.unwrap().0;
        assert!(first.clone() + &rest == whole);
    }

    manifest.parts.iter_mut().for_each(|part| part.bytes = 10);
    parts::cut(&mut manifest, 40);
    let files: Vec<u64> = manifest.parts.iter().map(|part| part.file).collect();
    assert_eq!(files, [0, 3, 4, 5]);
    let mut cut = PackedLog { cut_bytes: manifest.cut_bytes, ..parts::manifest(dir).unwrap() };
    cut.parts.retain(|part| files.contains(&part.file));
    let (text, losses) = read(open(dir, &cut, Request::default(), None)).await.unwrap();
    let [Loss::Dropped { after, bytes }] = losses[..] else { panic!("{losses:?}") };
    assert!(after >= 100_000 && (text.len() as u64 + bytes).abs_diff(whole.len() as u64) <= 1);
    let last = open(dir, &cut, Request { tail: Some(2), ..Request::default() }, None);
    assert_eq!(read(last).await.unwrap(), (format!("line {}\nunfinished", LINES - 1), Vec::new()));
}

#[test]
fn a_single_file_that_exceeds_the_limit_keeps_its_end() {
    let part = |offset| PackedLogPart { offset, length: 1, bytes: 10, digest: "0".repeat(16), file: 0 };
    for (bytes_max, first) in [(90, 0), (45, 5), (1, 8)] {
        let mut manifest = PackedLog { parts: (0..9).map(part).collect(), ..PackedLog::default() };
        parts::cut(&mut manifest, bytes_max);
        assert_eq!((manifest.parts[0].offset, manifest.cut_bytes, validate(&manifest)), (first, first, Ok(())));
    }
}

#[tokio::test]
async fn a_log_that_an_earlier_release_has_cut_is_read() {
    let record = b"2026-11-24T20:00:00.000000009Z stdout F end\n";
    let data = zstd::bulk::compress(record, 1).unwrap();
    let blocks = vec![PackedLogBlock { file: 3, offset: 500, length: record.len() as u32, data }];
    let log = PackedLog { blocks, cut_bytes: 500, ..PackedLog::default() };
    for resume in [None, Some(Bookmark::parse("3.0.3.0.0").unwrap())] {
        let found = read(open(Path::new("/"), &log, Request::default(), resume)).await.unwrap();
        assert_eq!(found, ("end\n".to_owned(), vec![Loss::Cut]));
    }
}

#[tokio::test]
async fn a_log_that_does_not_compress_is_read_part_by_part() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let mut seed = 1_u64;
    let mut random = || {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (seed >> 56) as u8
    };
    let printed: Vec<u8> = (0..12 << 20).map(|_| random()).chain(*b"\nlast\n").collect();
    let mut records = Vec::new();
    Stream::new("stdout").feed(&printed, &mut Timestamps::default(), &mut records);
    let mut files = Files::create(dir.to_owned(), 10 << 20, 10).unwrap();
    files.append(&records);
    files.sync().unwrap();
    assert!(pack(dir).unwrap().is_none());
    let manifest = parts::manifest(dir).unwrap();
    assert!(manifest.parts.len() > 5 && manifest.parts.iter().all(|part| part.bytes <= PART_BYTES_MAX));

    let mut reader = open(dir, &manifest, Request::default(), None);
    let mut whole = Vec::new();
    while let Some(data) = reader.next().await.unwrap() {
        whole.extend(data);
    }
    assert!(whole == printed);
    let loaded = Arc::new(AtomicUsize::new(0));
    let source = Box::new(OnDemand(dir.to_owned(), loaded.clone()));
    let _opened = Reader::open_packed(manifest, source, Request::default(), None).unwrap();
    assert!(loaded.load(Ordering::Relaxed) <= 4, "only the first and the last");
}

#[tokio::test]
async fn a_damaged_or_lost_log_does_not_pass_for_a_complete_one() {
    let source = log(10);
    let mut packed = pack(source.path()).unwrap().unwrap();
    assert!(is_intact(&packed));
    packed.blocks[3].data[100] ^= 1;
    assert!(!is_intact(&packed) && read(open(source.path(), &packed, Request::default(), None)).await.is_err());
    let followed = packed.blocks.iter().position(|block| block.offset > 0).unwrap() - 1;
    packed.blocks.insert(followed, packed.blocks[followed].clone());
    assert_eq!(validate(&packed), Err(Invalid::Blocks));

    let dir = tempfile::tempdir().unwrap();
    let losses = async || {
        let packed = pack(dir.path()).unwrap().unwrap();
        read(open(dir.path(), &packed, Request::default(), None)).await.unwrap().1
    };
    assert_eq!(losses().await, []);
    fs::write(dir.path().join("start"), "").unwrap();
    assert_eq!(losses().await, [Loss::NotStored]);
}
