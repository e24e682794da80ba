//! Logs as the shim's writer stores them, read back with every option.

use std::fs;
use std::path::Path;
use std::time::Duration;

use shim::output::{Files, Stream, Timestamps, path};

use super::bookmark::Bookmark;
use super::lines::{QUEUE_BYTES_MAX, Selection};
use super::read::{Loss, Reader, Request};
use super::records::STREAMS;

const TIME: &str = "2026-11-24T20:00:00.000000009Z";

/// Appends records such as `stdout F text`, all with one timestamp, as released shims do.
fn append(dir: &Path, number: u64, records: &[&str]) {
    let mut text = fs::read_to_string(path(dir, number)).unwrap_or_default();
    for record in records {
        text += &if record.starts_with("std") { format!("{TIME} {record}\n") } else { format!("{record}\n") };
    }
    fs::write(path(dir, number), text).unwrap();
}

fn log(files: &[(u64, &[&str])]) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    files.iter().for_each(|(number, records)| append(dir.path(), *number, records));
    dir
}

fn open(dir: &Path, tail: Option<usize>, follow: bool) -> Reader {
    Reader::open(dir.to_owned(), Request { tail, follow, ..Request::default() }).unwrap()
}

fn select(dir: &Path, selection: Selection) -> Reader {
    Reader::open(dir.to_owned(), Request { selection, ..Request::default() }).unwrap()
}

async fn next(reader: &mut Reader) -> String {
    String::from_utf8(reader.next().await.unwrap().unwrap()).unwrap()
}

async fn rest(mut reader: Reader) -> String {
    let mut text = Vec::new();
    while let Some(bytes) = reader.next().await.unwrap() {
        text.extend(bytes);
    }
    String::from_utf8(text).unwrap()
}

fn notice(loss: Loss) -> String {
    format!("[raftsman: {loss}]\n")
}

#[tokio::test]
async fn lines_are_whole_and_timestamps_rise_also_in_old_files() {
    let dir =
        log(&[(0, &["stdout P a", "stderr P x", "stderr F y"]), (1, &["stdout F b", "stderr P z", "stdout P c"])]);
    let dir = dir.path();
    assert_eq!(rest(open(dir, None, false)).await, "xy\nab\nz\nc");
    let timed = rest(select(dir, Selection { timestamps: true, ..Selection::default() })).await;
    assert_eq!(timed.replace("2026-11-24T20:00:00.0000000", ""), "09Z xy\n10Z ab\n11Z z\n12Z c");
    assert_eq!(rest(select(dir, Selection { limit: Some(4), ..Selection::default() })).await, "xy\na");
    assert_eq!(rest(select(dir, Selection { stream: Some("stdout"), ..Selection::default() })).await, "ab\nc");
}

#[tokio::test]
async fn since_selects_whole_lines_by_their_end() {
    let dir =
        log(&[(1, &["stdout F old", "stdout P a", "stderr P stale", "2026-11-24T20:00:02.000000000Z stdout F b"])]);
    let since = |time: &str| Selection { since: Some(format!("2026-11-24T{time}.000000000Z")), ..Selection::default() };
    assert_eq!(rest(select(dir.path(), since("20:00:01"))).await, "ab\n");
    assert_eq!(select(dir.path(), since("20:00:00")).take_known_losses(), [Loss::Beginning]);
}

#[tokio::test]
async fn a_dropped_beginning_is_reported_if_it_was_requested() {
    let dir = log(&[(9, &["stdout F a", "stdout P b"]), (10, &["stdout F c", "stdout F d"])]);
    let all = notice(Loss::Beginning) + "a\nbc\nd\n";
    for (tail, expected) in [(None, all.as_str()), (Some(99), &all), (Some(2), "bc\nd\n"), (Some(0), "")] {
        assert_eq!(rest(open(dir.path(), tail, false)).await, expected, "{tail:?}");
    }
}

#[tokio::test]
async fn a_follower_that_rotation_overtakes_reports_the_gap() {
    let dir = log(&[(0, &["stdout F a", "stdout P b"])]);
    let mut reader = open(dir.path(), None, true);
    assert_eq!(next(&mut reader).await, "a\nb");
    fs::remove_file(path(dir.path(), 0)).unwrap();
    append(dir.path(), 2, &["stdout F c"]);
    fs::write(dir.path().join("exit"), "").unwrap();
    assert_eq!(rest(reader).await, format!("\n{}c\n", notice(Loss::Rotated)));
}

/// Prints numbered lines of five bytes, into segments of ten lines.
fn print(files: &mut Files, lines: std::ops::Range<i64>) {
    for line in lines {
        let mut times = Timestamps::default();
        let mut records = Vec::new();
        times.advance_to(line);
        Stream::new("stdout").feed(numbered(line..line + 1).as_bytes(), &mut times, &mut records);
        files.append(&records);
    }
    files.await_compression();
}

fn numbered(lines: std::ops::Range<i64>) -> String {
    lines.map(|line| format!("{line:04}\n")).collect()
}

#[tokio::test]
async fn each_reader_is_told_where_and_how_much_of_a_long_log_is_missing() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let mut files = Files::create(dir.to_owned(), 50, 3).unwrap();
    print(&mut files, 0..25);
    let mut follower = open(dir, None, true);
    assert_eq!(next(&mut follower).await, numbered(0..25));
    let bookmark = follower.bookmark();
    print(&mut files, 25..95);
    fs::write(dir.join("exit"), "").unwrap();

    let end = numbered(80..95);
    let whole = numbered(0..10) + &notice(Loss::Dropped { after: 50, bytes: 350 }) + &end;
    assert_eq!(rest(open(dir, None, false)).await, whole);
    assert_eq!(rest(open(dir, Some(15), false)).await, end);
    assert!(rest(open(dir, Some(16), false)).await == whole[45..]);
    assert_eq!(rest(follower).await, numbered(25..30) + &notice(Loss::Dropped { after: 150, bytes: 250 }) + &end);
    let resumed = Reader::open_at(dir.to_owned(), Request::default(), Some(bookmark)).unwrap();
    assert_eq!(rest(resumed).await, notice(Loss::Overtaken { before: 400, bytes: 350 }) + &end);
    let since =
        |line: u32| Selection { since: Some(format!("1970-01-01T00:00:00.{line:09}Z")), ..Selection::default() };
    assert_eq!(rest(select(dir, since(81))).await, numbered(81..95));
    assert!(rest(select(dir, since(79))).await == whole[50..]);
}

#[tokio::test]
async fn a_finished_log_of_many_files_is_read_although_it_is_deleted() {
    let dir = tempfile::tempdir().unwrap();
    print(&mut Files::create(dir.path().to_owned(), 50, 30).unwrap(), 0..400);
    fs::write(dir.path().join("exit"), "").unwrap();
    let reader = open(dir.path(), None, false);
    drop(dir);
    assert_eq!(
        rest(reader).await,
        numbered(0..10) + &notice(Loss::Dropped { after: 50, bytes: 500 }) + &numbered(110..400)
    );
}

#[tokio::test]
async fn lost_and_damaged_records_are_reported() {
    let garbage = "\0".repeat(200_000);
    let dir = log(&[(0, &["stdout F a", "#lost", "stdout F b", &garbage, "stdout F c"])]);
    let expected = format!("a\n{}b\n{}c\n", notice(Loss::NotStored), notice(Loss::Damaged));
    assert_eq!(rest(open(dir.path(), None, false)).await, expected);
    let exit =
        "code=0\nsignal=0\nstarted_ns=0\nfinished_ns=0\nreason=\nmessage=7 bytes of output could not be stored\n";
    fs::write(dir.path().join("exit"), exit).unwrap();
    assert_eq!(open(dir.path(), Some(1), false).take_known_losses(), [Loss::NotStored]);
}

#[tokio::test]
async fn a_deleted_log_is_read_to_its_end_or_fails() {
    let dir = log(&[(0, &["stdout F a", "#continued"]), (1, &["stdout F b"])]);
    let reader = open(dir.path(), None, true);
    drop(dir);
    assert_eq!(rest(reader).await, "a\nb\n");

    let dir = log(&[(0, &["stdout F a", "#continued"])]);
    let mut reader = open(dir.path(), None, true);
    drop(dir);
    assert_eq!(next(&mut reader).await, "a\n");
    assert!(reader.next().await.unwrap_err().to_string().contains("was deleted"));
}

#[tokio::test]
async fn without_follow_a_read_ends_where_the_log_ended_when_it_was_opened() {
    let dir = log(&[(0, &["stdout F a"])]);
    let reader = open(dir.path(), None, false);
    append(dir.path(), 0, &["stdout F b"]);
    assert_eq!(rest(reader).await, "a\n");
}

#[tokio::test]
async fn a_follower_holds_the_other_stream_for_an_open_line_but_not_for_ever() {
    let dir = log(&[(0, &["stdout P a"])]);
    let (dir, mut reader) = (dir.path(), open(dir.path(), None, true));
    reader.hold = Duration::MAX;
    assert_eq!(next(&mut reader).await, "a");
    append(dir, 0, &["stderr F note"]);
    assert!(tokio::time::timeout(Duration::from_millis(300), reader.next()).await.is_err());
    append(dir, 0, &["stdout F b", "stdout P c"]);
    assert_eq!(next(&mut reader).await, "b\nnote\nc");
    reader.hold = Duration::ZERO;
    append(dir, 0, &["stderr F late"]);
    assert_eq!(next(&mut reader).await, "\nlate\n");
    reader.hold = Duration::MAX;
    append(dir, 0, &["stdout F ", "stderr P \r1%"]);
    assert_eq!(next(&mut reader).await, "\r1%");
    append(dir, 0, &["stdout F result"]);
    assert_eq!(tokio::time::timeout(Duration::from_secs(60), next(&mut reader)).await.unwrap(), "\nresult\n");
}

#[tokio::test]
async fn a_line_that_is_too_long_to_hold_stays_whole() {
    let part = format!("stdout P {}", "x".repeat(16_000));
    let parts = [part.as_str(), "stderr F e"].repeat(QUEUE_BYTES_MAX / 16_000 + 10);
    let dir = log(&[(0, &parts), (1, &["stdout F "])]);
    let text = rest(open(dir.path(), None, false)).await;
    let long: Vec<usize> = text.lines().filter(|line| *line != "e").map(str::len).collect();
    assert_eq!(long, [parts.len() / 2 * 16_000]);
}

/// Writes random text to both streams through small files, and returns the text of each.
fn write_random(dir: &Path, mut seed: u64) -> [String; 2] {
    let mut random = |below: usize| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (seed >> 33) as usize % below
    };
    let mut files = Files::create(dir.to_owned(), [1, 300, 20_000, 1 << 20][random(4)], u64::MAX).unwrap();
    let (mut streams, mut times) = (STREAMS.map(Stream::new), Timestamps::default());
    let (mut written, mut records) = (<[String; 2]>::default(), Vec::new());
    for _ in 0..60 {
        let stream = random(2);
        let text = ["o", "e"][stream].repeat([1, 2, 5, 40, 17_000][random(5)]) + ["", "\n"][random(2)];
        streams[stream].feed(text.as_bytes(), &mut times, &mut records);
        if random(2) == 0 {
            streams[stream].flush(&mut times, &mut records);
        }
        written[stream] += &text;
    }
    streams.iter_mut().for_each(|stream| stream.finish(&mut times, &mut records));
    files.append(&records);
    files.await_compression();
    written
}

#[tokio::test]
async fn random_logs_come_back_whole_with_any_tail_and_after_any_interruption() {
    for seed in 0..24 {
        let dir = tempfile::tempdir().unwrap();
        let (written, dir) = (write_random(dir.path(), seed), dir.path());
        let whole = rest(open(dir, None, false)).await;
        for (written, letter) in written.iter().zip(['o', 'e']) {
            assert!(whole.lines().filter(|line| line.contains(letter)).eq(written.lines()), "seed {seed}");
        }
        let lines: Vec<&str> = whole.split_inclusive('\n').collect();
        for count in [1, 2, 3, 7, 100] {
            let expected = lines[lines.len().saturating_sub(count)..].concat();
            assert!(rest(open(dir, Some(count), false)).await == expected, "seed {seed}, tail {count}");
        }
        let (mut reader, mut resumed) = (open(dir, None, false), Vec::new());
        while let Some(bytes) = reader.next().await.unwrap() {
            assert!(bytes.len() < 64 << 10);
            resumed.extend(bytes);
            let bookmark = Bookmark::parse(&reader.bookmark().to_string()).unwrap();
            reader = Reader::open_at(dir.to_owned(), Request::default(), Some(bookmark)).unwrap();
        }
        assert!(resumed == whole.as_bytes(), "seed {seed}");
    }
}

#[tokio::test]
async fn separate_streams_are_exact_and_resume_after_any_chunk() {
    let dir = log(&[(0, &["stdout P a", "stderr P x", "stderr F y", "stdout F "]), (1, &["stdout P b", "stderr P z"])]);
    let request = Request { selection: Selection { separate: true, ..Selection::default() }, ..Request::default() };
    let open = |at| Reader::open_at(dir.path().to_owned(), request.clone(), at).unwrap();
    for reconnects in [false, true] {
        let (mut reader, mut chunks) = (open(None), Vec::new());
        while let Some(data) = reader.next().await.unwrap() {
            chunks.push(format!("{} {}", reader.stream(), String::from_utf8(data).unwrap()));
            if reconnects {
                reader = open(Some(reader.bookmark()));
            }
        }
        assert_eq!(chunks, ["stdout a", "stderr xy\n", "stdout \nb", "stderr z"]);
    }
}
