//! A packed log reads like the files that it was made of.

use std::{fs, io};

use shim::output::{Files, Stream, Timestamps};

use super::lines::Selection;
use super::packed::{Invalid, pack, pack_within, validate};
use super::read::{Loss, Reader, Request};

const LINES: usize = 30_000;

/// Several blocks in each of several files, with both streams, lines in parts and an unfinished line.
fn log(files_max: u64) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let mut files = Files::create(dir.path().to_owned(), 600_000, files_max).unwrap();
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
    for dir in [log(10), log(2)] {
        let packed = pack(dir.path()).unwrap();
        for request in &requests {
            let live = read(Reader::open(dir.path().to_owned(), request.clone()).unwrap()).await.unwrap();
            let archived = read(Reader::open_packed(packed.clone(), request.clone(), None).unwrap()).await.unwrap();
            assert!(live == archived, "{request:?}");
        }
    }
}

#[tokio::test]
async fn a_read_from_the_node_continues_in_the_archive_and_a_cut_is_reported() {
    let dir = log(10);
    let open = || Reader::open(dir.path().to_owned(), Request::default()).unwrap();
    let (whole, mut live) = (read(open()).await.unwrap().0, open());
    let first = String::from_utf8(live.next_chunk().await.unwrap().unwrap().data).unwrap();
    let packed = pack(dir.path()).unwrap();
    let rest = Reader::open_packed(packed.clone(), Request::default(), Some(live.bookmark())).unwrap();
    assert!(first + &read(rest).await.unwrap().0 == whole);

    let size: usize = packed.blocks.iter().map(|block| block.data.len()).sum();
    let cut = pack_within(dir.path(), size - 1).unwrap();
    for resume in [None, Some(live.bookmark())] {
        let (text, losses) = read(Reader::open_packed(cut.clone(), Request::default(), resume).unwrap()).await.unwrap();
        assert!(text.starts_with("line ") && text.len() < whole.len() && whole.ends_with(&text));
        assert_eq!(losses, [Loss::Cut]);
    }
    let last = Reader::open_packed(cut, Request { tail: Some(2), ..Request::default() }, None).unwrap();
    assert_eq!(read(last).await.unwrap(), (format!("line {}\nunfinished", LINES - 1), Vec::new()));
}

#[tokio::test]
async fn a_damaged_or_lost_log_does_not_pass_for_a_complete_one() {
    let mut packed = pack(log(10).path()).unwrap();
    packed.blocks[1].data[100] ^= 1;
    assert!(read(Reader::open_packed(packed.clone(), Request::default(), None).unwrap()).await.is_err());
    packed.blocks.remove(1);
    assert_eq!(validate(&packed), Err(Invalid::Blocks));

    let dir = tempfile::tempdir().unwrap();
    let losses = async || {
        let reader = Reader::open_packed(pack(dir.path()).unwrap(), Request::default(), None).unwrap();
        read(reader).await.unwrap().1
    };
    assert_eq!(losses().await, []);
    fs::write(dir.path().join("start"), "").unwrap();
    assert_eq!(losses().await, [Loss::NotStored]);
}
