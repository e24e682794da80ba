//! The crontab reader against cron's documented behaviour.

use api::schedule::Schedule;
use chrono::{Datelike, TimeZone, Utc};
use proptest::prelude::*;

use super::crontab::{self, Dialect, Entry, FileError, Line};
use super::naming::{Names, identity};
use super::schedule;

fn line(text: &[u8], has_users: bool) -> Result<Line, String> {
    crontab::read(text, has_users).unwrap().pop().unwrap().1.map_err(|error| error.to_string())
}

fn entry(text: &str) -> Entry {
    Entry { times: "@daily".to_owned(), schedule: "@daily".to_owned(), user: None, text: text.to_owned() }
}

#[test]
fn variables_lose_their_quotes_and_are_not_expanded() {
    for (text, name, value) in [
        ("A=b", "A", "b"),
        ("  A \t= b  c \t", "A", "b  c"),
        ("A=\" b \"  ", "A", " b "),
        ("'A B'='it\"s'", "A B", "it\"s"),
        ("A=", "A", ""),
        ("A=\"\"", "A", ""),
        ("A=$HOME/x=1 # kept 50%", "A", "$HOME/x=1 # kept 50%"),
    ] {
        assert_eq!(
            line(text.as_bytes(), false),
            Ok(Line::Variable { name: name.into(), value: value.into() }),
            "{text}"
        );
    }
    assert_eq!(line(b"@daily A=b env", false), Ok(Line::Entry(entry("A=b env"))));
    assert_eq!(line(b"-@daily -n date", false), Ok(Line::Entry(entry("date"))));
}

#[test]
fn what_cron_rejects_is_rejected_with_a_reason() {
    for (text, has_users, reason) in [
        (&b"A=\"b\" # note"[..], false, "closing quote"),
        (b"export A=b", false, "expected NAME=VALUE"),
        (b"60 * * * * x", false, "invalid minute"),
        (b"5/10 * * * * x", false, "invalid minute"),
        (b"*/0 * * * * x", false, "invalid minute"),
        (b"0 22-2 * * * x", false, "invalid hour"),
        (b"0 0 L * * x", false, "invalid day of month"),
        (b"0 0 * * /bin/x y", false, "invalid day of week"),
        (b"0 0 * * * * x", false, "five time fields"),
        (b"0 0 * * * ", false, "command is missing"),
        (b"@daily root", true, "command is missing"),
        (b"@daily /bin/x y", true, "not a user name"),
        (b"@every 1h x", false, "unknown macro"),
        (b"@daily -q x", false, "option -q"),
        (b"@daily caf\xe9", false, "not valid UTF-8; save the file as UTF-8"),
    ] {
        let error = line(text, has_users).unwrap_err();
        assert!(error.contains(reason), "{}: {error}", text.escape_ascii());
    }
}

#[test]
fn a_crontab_may_come_from_any_editor() {
    let mut forms = text_file::samples::saved_forms("# c\n@daily é\n");
    forms.push(b"# caf\xe9\n@daily \xc3\xa9\n".to_vec());
    for bytes in forms {
        assert_eq!(crontab::read(&bytes, false).unwrap(), [(2, Ok(Line::Entry(entry("é"))))]);
    }
    let error = crontab::read(b"#\n@daily a\0b", false).unwrap_err().to_string();
    assert!(error.starts_with("line 2, column 9: found a NUL byte"), "{error}");
}

#[test]
fn sizes_are_bounded() {
    let read = |text: String| crontab::read(text.as_bytes(), false).map(|lines| lines.len());
    assert_eq!(read("@daily x\n".repeat(1000)), Ok(1000));
    assert_eq!(read("@daily x\n".repeat(1001)), Err(FileError::TooManyEntries));
    assert_eq!(read("A=b\n".repeat(30_000)), Err(FileError::TooManyVariables));
    assert_eq!(read("#".repeat(crontab::FILE_BYTES_MAX + 1)), Err(FileError::TooLarge));
    assert!(line(format!("@daily {}", "x".repeat(64 << 10)).as_bytes(), false).unwrap_err().contains("64 KiB"));
}

#[test]
fn percent_signs_and_backslashes_follow_each_dialect() {
    for (text, debian, cronie, input) in [
        (r"date +\%F \n # x ", r"date +%F \n # x ", r"date +%F \n # x ", ""),
        (r"cat%a%%b\%c\d", "cat", "cat", "a\n\nb%c\\d\n"),
        (r"cat%a%", "cat", "cat", "a\n"),
        (r"cat%", "cat", "cat", ""),
        (r"a\\b\", r"a\b\", r"a\\b\", ""),
        (r"a\\%b\\%c", r"a\", r"a\\", "b\\%c\n"),
        (r"cat%a%\", "cat", "cat", "a\n\\"),
    ] {
        assert_eq!(entry(text).command_and_input(Dialect::Debian), (debian.to_owned(), input.to_owned()), "{text}");
        assert_eq!(entry(text).command_and_input(Dialect::Cronie), (cronie.to_owned(), input.to_owned()), "{text}");
    }
}

#[test]
fn schedules_are_rewritten_only_where_a_cron_job_would_read_them_differently() {
    for (fields, expected) in [
        (["*/5", "09-17", "*", "Jan,JUL", "mon-fri"], "*/5 09-17 * Jan,JUL mon-fri"),
        (["0", "0", "2,*/10", "*", "Friday-sun"], "0 0 2,1-31/10 * Fri-7"),
        (["~", "1~5", "~10", "*", "7"], "H(0-59) H(1-5) H(1-10) * 7"),
    ] {
        assert_eq!(schedule::of_fields(fields).unwrap(), expected);
        Schedule::parse(expected, None).unwrap();
    }
}

#[test]
fn busybox_counts_days_from_zero_and_accepts_either_day_field() {
    for (times, expected) in [
        ("*/5 0 * */2 *", "*/5 0 * */2 *"),
        ("0 0 */2 * mon", "0 0 2-31/2 * mon"),
        ("0 0 1 * */2", "0 0 1 * 0-6/2"),
        ("0 0 1 * mon-sun", "0 0 1 * *"),
        ("0 0 1,* * 1-6", "0 0 * * 1-6"),
    ] {
        assert_eq!(schedule::of_busybox(times).unwrap(), expected);
    }
}

#[test]
fn a_flag_is_translated_only_if_the_api_would_reject_it() {
    assert_eq!(schedule::of_flag("0 9 * * fri-sun"), "0 9 * * fri-7");
    for text in ["0 0 2,*/10 * 1", "0 9 L * *", "61 * * * *", "@daily"] {
        assert_eq!(schedule::of_flag(text), text);
    }
}

#[test]
fn weekdays_and_years_are_not_programs() {
    assert!(["1-5", "MON,wed", "2027", "5L", "fri#2"].into_iter().all(schedule::is_sixth_field));
    assert!(!["7z", "monitor", "/1", "sun-report"].into_iter().any(schedule::is_sixth_field));
}

#[test]
fn the_end_of_a_name_identifies_its_entry() {
    assert_eq!(["if-826121", "web-backup-826121-2"].map(identity), ["826121", "826121-2"]);
}

#[test]
fn names_say_what_runs() {
    for (command, words) in [
        ("cd /srv && nice -n 5 ./Backup_DB.sh --full >/dev/null 2>&1", "backup-db"),
        ("test -x /usr/sbin/anacron || { cd / && run-parts --report /etc/cron.daily; }", "run-parts-cron-daily"),
        ("A=1 flock /run/x.lock /usr/bin/python3 $HOME/manage.py clearsessions", "manage-clearsessions"),
        ("if [ -x /usr/bin/a ] && ! test -d /run/b; then /usr/bin/rotate -q; fi", "rotate"),
        ("for db in a b; do dump $db; done", "dump-db"),
        ("bash -c 'sleep $((RANDOM % 60))'; /bin/sleep 5; (cd /; ./test.sh)", "test-sh"),
        ("日本語", "cron"),
    ] {
        let name = Names::default().next(None, &entry(command), command);
        assert_eq!(name.rsplit_once('-').unwrap().0, words);
    }
    // A release that names the same line differently would import it a second time.
    let mut names = Names::default();
    assert_eq!(
        [(); 2].map(|()| names.next(Some("web"), &entry("date"), "date")),
        ["web-date-826121", "web-date-826121-2"]
    );
}

/// A day field, and the values that cron sets for it.
fn day_field(min: u32, max: u32) -> impl Strategy<Value = (String, Vec<u32>)> {
    let part = (0..4, min..=max, min..=max, 1..12_usize).prop_map(move |(form, a, b, step)| {
        let (low, high) = (a.min(b), a.max(b));
        match form {
            0 => (a.to_string(), vec![a]),
            1 => (format!("{low}-{high}/{step}"), (low..=high).step_by(step).collect()),
            2 => (format!("*/{step}"), (min..=max).step_by(step).collect()),
            _ => ("*".to_owned(), (min..=max).collect()),
        }
    });
    prop::collection::vec(part, 1..3).prop_map(|parts| {
        let (texts, values): (Vec<String>, Vec<Vec<u32>>) = parts.into_iter().unzip();
        (texts.join(","), values.concat())
    })
}

proptest! {
    #[test]
    fn a_cron_job_fires_on_the_days_on_which_cron_does((day, days) in day_field(1, 31), (weekday, weekdays) in day_field(0, 7)) {
        let schedule = Schedule::parse(&schedule::of_fields(["0", "12", &day, "*", &weekday]).unwrap(), None).unwrap();
        let start = Utc.with_ymd_and_hms(2027, 1, 1, 0, 0, 0).unwrap();
        let expected: Vec<_> = start.date_naive().iter_days().take(90).filter(|date| {
            let by_day = days.contains(&date.day());
            let by_weekday = weekdays.iter().any(|value| value % 7 == date.weekday().num_days_from_sunday());
            if day.starts_with('*') || weekday.starts_with('*') { by_day && by_weekday } else { by_day || by_weekday }
        }).collect();
        let fired: Vec<_> = schedule.times_after(start).take_while(|at| (*at - start).num_days() < 90).map(|at| at.date_naive()).collect();
        prop_assert_eq!(fired, expected);
    }

    #[test]
    fn layout_and_encoding_do_not_change_an_entry(
        command in "[a-z/][ -~é\t]{0,30}",
        gap in "[ \t]{1,3}",
        indent in "[ \t]{0,2}",
        line_end in "\n|\r\n|\r",
        has_last_line_end: bool,
        encoding in 0..3,
    ) {
        let fields = ["5", "4", "*", "*", "0", "root", &command].join(&gap);
        let last = if has_last_line_end { line_end.as_str() } else { "" };
        let text = format!("{indent}# A=b{line_end}{indent}{line_end}{indent}{fields}{last}");
        let bytes = match encoding {
            0 => text.into_bytes(),
            1 => format!("\u{feff}{text}").into_bytes(),
            _ => format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        };
        let times = "5 4 * * 0".to_owned();
        let expected = Entry { schedule: times.clone(), times, user: Some("root".to_owned()), text: command };
        prop_assert_eq!(crontab::read(&bytes, true).unwrap(), [(3, Ok(Line::Entry(expected)))]);
    }

    #[test]
    fn any_accepted_line_has_a_valid_schedule_and_name(text in "(([*1-7~]|[1-4][-~,][4-7]|[*]/[0-9]) ){4}(sun|[0-7]-[0-7]|é) [^\0\n]{0,60}") {
        if let Ok(Line::Entry(entry)) = line(text.as_bytes(), false) {
            prop_assert!(Schedule::parse(&entry.schedule, None).is_ok(), "{}", entry.schedule);
            let name = Names::default().next(Some("fifteen-letters"), &entry, &entry.text);
            prop_assert!(api::names::dns_label(&name).is_empty() && name.len() <= 47, "{}", name);
        }
    }
}
