use std::str::FromStr;

use chrono::{Datelike, MappedLocalTime, Utc};
use proptest::prelude::*;
use proto::batch_v1::CronJobSpec;
use proto::meta_v1::ObjectMeta;

use super::*;
use crate::time::{parse_rfc3339, rfc3339};

fn at(text: &str) -> Instant {
    parse_rfc3339(text).expect("a time")
}

/// The next times after `from`, as local wall-clock time with its offset.
fn times(text: &str, zone: &str, from: &str, count: usize) -> Vec<String> {
    let schedule = Schedule::parse(text, Some(zone)).expect("a schedule");
    let local = |time: Instant| schedule.zone().local(time).format("%m-%d %H:%M%:z").to_string();
    schedule.times_after(at(from)).take(count).map(local).collect()
}

#[test]
fn the_fields_mean_what_crontab_means() {
    for (text, from, expected) in [
        ("*/1 * * * *", "2026-01-01T00:00:30Z", "2026-01-01T00:01:00Z"),
        ("0 0 * * 7", "2026-01-01T00:00:00Z", "2026-01-04T00:00:00Z"),
        ("0 0 * * sun", "2026-01-01T00:00:00Z", "2026-01-04T00:00:00Z"),
        ("0 0 * * 5-7", "2026-01-03T12:00:00Z", "2026-01-04T00:00:00Z"),
        ("0 0 13 * 5", "2026-01-05T00:00:00Z", "2026-01-09T00:00:00Z"), // a Friday, or the 13th
        ("0 0 13 * 5", "2026-01-09T00:00:00Z", "2026-01-13T00:00:00Z"),
        ("0 0 */2 * 1", "2026-01-01T00:00:00Z", "2026-01-05T00:00:00Z"), // an odd day and a Monday
        ("0 0 1 feb-MAR *", "2026-01-01T00:00:00Z", "2026-02-01T00:00:00Z"),
        ("50/5 * * * *", "2026-01-01T00:51:00Z", "2026-01-01T00:55:00Z"),
        ("@hourly", "2026-01-01T00:30:00Z", "2026-01-01T01:00:00Z"),
        ("@weekly", "2026-01-01T00:00:00Z", "2026-01-04T00:00:00Z"),
        ("0 0 29 2 *", "2026-01-01T00:00:00Z", "2028-02-29T00:00:00Z"),
        ("@every 1h30m", "2026-01-01T00:00:00.5Z", "2026-01-01T01:30:00Z"),
    ] {
        let schedule = Schedule::parse(text, None).unwrap_or_else(|error| panic!("{text}: {error}"));
        assert_eq!(schedule.next_after(at(from)).map(rfc3339).as_deref(), Some(expected), "{text} after {from}");
    }
    assert_eq!(Schedule::parse("0 0 31 2 *", None).expect("valid").next_after(at("2026-01-01T00:00:00Z")), None);
}

#[test]
fn wrong_texts_get_the_words_of_kubernetes() {
    for (text, expected) in [
        ("", "empty spec string"),
        ("* * * *", "expected exactly 5 fields, found 4: [* * * *]"),
        ("60 * * * *", "end of range (60) above maximum (59): 60"),
        ("* * * * 8", "end of range (8) above maximum (6): 8"),
        ("* * 0 * *", "beginning of range (0) below minimum (1): 0"),
        ("5-2 * * * *", "beginning of range (5) beyond end of range (2): 5-2"),
        ("*/0 * * * *", "step of range should be a positive number: */0"),
        ("1-2-3 * * * *", "too many hyphens: 1-2-3"),
        ("*/2/3 * * * *", "too many slashes: */2/3"),
        ("x * * * *", "failed to parse int from x"),
        ("@reboot", "unrecognized descriptor: @reboot"),
    ] {
        let error = Schedule::parse(text, None).expect_err(text);
        assert_eq!(error.to_string(), expected, "{text:?}");
    }
    let error = Schedule::parse("* * * * *", Some("Mars/Base")).expect_err("a zone");
    assert_eq!(error.to_string(), "unknown time zone Mars/Base");
}

const BERLIN: &str = "Europe/Berlin";

#[test]
fn a_skipped_fixed_time_runs_right_after_the_jump() {
    assert_eq!(times("30 2 * * *", BERLIN, "2026-03-28T12:00:00Z", 2), ["03-29 03:00+02:00", "03-30 02:30+02:00"]);
    assert_eq!(times("0 3 * * *", BERLIN, "2026-03-28T12:00:00Z", 2), ["03-29 03:00+02:00", "03-30 03:00+02:00"]);
    // Two times that the same jump skips are one run.
    assert_eq!(times("15,45 2 * * *", BERLIN, "2026-03-28T12:00:00Z", 2), ["03-29 03:00+02:00", "03-30 02:15+02:00"]);
}

#[test]
fn a_fixed_time_that_comes_twice_runs_at_the_first() {
    assert_eq!(times("30 2 * * *", BERLIN, "2026-10-24T12:00:00Z", 2), ["10-25 02:30+02:00", "10-26 02:30+01:00"]);
    // Asked in the second pass, the first is gone.
    assert_eq!(times("30 2 * * *", BERLIN, "2026-10-25T01:10:00Z", 1), ["10-26 02:30+01:00"]);
}

#[test]
fn a_schedule_with_a_star_follows_real_time() {
    assert_eq!(
        times("*/30 * * * *", BERLIN, "2026-03-29T00:15:00Z", 3),
        ["03-29 01:30+01:00", "03-29 03:00+02:00", "03-29 03:30+02:00"]
    );
    assert_eq!(
        times("*/30 * * * *", BERLIN, "2026-10-24T23:45:00Z", 5),
        ["10-25 02:00+02:00", "10-25 02:30+02:00", "10-25 02:00+01:00", "10-25 02:30+01:00", "10-25 03:00+01:00"]
    );
    assert_eq!(times("15 * * * *", BERLIN, "2026-10-25T00:15:00Z", 2), ["10-25 02:15+01:00", "10-25 03:15+01:00"]);
    // Minutes of an hour that the jump skips have no real time.
    assert_eq!(times("* 2 * * *", BERLIN, "2026-03-29T00:15:00Z", 1), ["03-30 02:00+02:00"]);
}

#[test]
fn zones_with_odd_changes_work() {
    // Lord Howe puts its clock back by half an hour: 2026-04-05 02:00+11:00 -> 01:30+10:30.
    assert_eq!(
        times("*/15 * * * *", "Australia/Lord_Howe", "2026-04-04T14:40:00Z", 4),
        ["04-05 01:45+11:00", "04-05 01:30+10:30", "04-05 01:45+10:30", "04-05 02:00+10:30"]
    );
    // Samoa skipped 2011-12-30 altogether.
    assert_eq!(times("0 12 30 12 *", "Pacific/Apia", "2011-12-29T00:00:00Z", 1), ["12-31 00:00+14:00"]);
}

#[test]
fn the_last_day_and_hashes_extend_crontab() {
    assert_eq!(times("0 9 L * *", "UTC", "2028-01-31T09:00:00Z", 2), ["02-29 09:00+00:00", "03-31 09:00+00:00"]);
    assert_eq!(times("0 9 15,L 4 *", "UTC", "2028-01-01T09:00:00Z", 2), ["04-15 09:00+00:00", "04-30 09:00+00:00"]);
    let of = |name: &str, text: &str| {
        let metadata = ObjectMeta { name: name.into(), namespace: "default".into(), ..Default::default() };
        let spec = CronJobSpec { schedule: text.into(), ..Default::default() };
        let cron_job = CronJob { metadata: Some(metadata), spec: Some(spec), ..Default::default() };
        let schedule = Schedule::of(&cron_job).unwrap_or_else(|error| panic!("{text}: {error}"));
        schedule.times_after(at("2026-01-01T00:00:00Z")).take(3).map(rfc3339).collect::<Vec<_>>()
    };
    assert_eq!(of("hello", "H H * * *")[..2], ["2026-01-01T23:49:00Z", "2026-01-02T23:49:00Z"]);
    assert_eq!(of("hello", "H/15 * * * *")[..2], ["2026-01-01T00:04:00Z", "2026-01-01T00:19:00Z"]);
    assert_eq!(of("hello", "0 H(1-5) * * *")[..2], ["2026-01-01T02:00:00Z", "2026-01-02T02:00:00Z"]);
    assert_ne!(of("hello", "H * * * *"), of("world", "H * * * *"));
    for wrong in ["L * * * *", "0 0 l * *", "H(1-99) * * * *", "H(5 * * * *", "Hx * * * *", "H/0 * * * *"] {
        assert!(Schedule::parse(wrong, None).is_err(), "{wrong}");
    }
}

#[test]
fn with_kubernetes_rule_all_schedules_follow_the_clock_on_the_wall() {
    let spec = CronJobSpec {
        schedule: "30 2 * * *".into(),
        time_zone: Some(BERLIN.into()),
        clock_change: Some("Kubernetes".into()),
        ..Default::default()
    };
    let schedule = Schedule::of(&CronJob { spec: Some(spec), ..Default::default() }).expect("a schedule");
    let next = |from: &str| schedule.times_after(at(from)).take(2).map(rfc3339).collect::<Vec<_>>();
    assert_eq!(next("2026-03-28T12:00:00Z"), ["2026-03-30T00:30:00Z", "2026-03-31T00:30:00Z"], "skipped");
    assert_eq!(next("2026-10-24T12:00:00Z"), ["2026-10-25T00:30:00Z", "2026-10-25T01:30:00Z"], "twice");
}

#[test]
fn a_time_beyond_the_calendar_costs_no_more_than_another() {
    let minutes = Schedule::parse("* * * * *", None).expect("a schedule");
    assert_eq!(minutes.latest(at("9999-12-31T00:00:00Z")), Some(at("2100-01-01T00:00:00Z")));
}

#[test]
fn passed_times_are_counted_and_the_last_are_found() {
    let last = |text: &str, zone: Option<&str>, since: &str, now: &str| {
        let passed = Schedule::parse(text, zone).expect("a schedule").passed(at(since), at(now), 2);
        (passed.times.into_iter().map(rfc3339).collect::<Vec<_>>(), passed.count)
    };
    let now = "2026-06-01T00:00:30Z";
    assert_eq!(last("* * * * *", None, now, now), (vec![], 0));
    let two = ["2026-05-31T23:59:00Z", "2026-06-01T00:00:00Z"].map(str::to_owned).to_vec();
    assert_eq!(last("* * * * *", None, "2026-05-31T23:57:00Z", now), (two.clone(), 3));
    assert_eq!(last("* * * * *", None, "1990-01-01T00:00:00Z", now), (two, 13_300 * 1_440));
    let nightly = last("* 0 * * *", Some(BERLIN), "2025-01-01T00:00:00Z", "2026-06-01T20:00:00Z");
    assert_eq!(nightly.0, ["2026-05-31T22:58:00Z", "2026-05-31T22:59:00Z"]);
    let steps = last("@every 10m", None, "2026-01-01T00:05:00Z", now);
    assert_eq!(steps.0, ["2026-05-31T23:50:00Z", "2026-06-01T00:00:00Z"]);
    // Since before all calendars.
    let every_minute = Schedule::parse("* * * * *", None).expect("a schedule");
    assert_eq!(every_minute.passed(Instant::MIN_UTC, at(now), 1).times, [at("2026-06-01T00:00:00Z")]);
}

#[test]
fn counting_by_days_gives_the_number_of_times() {
    let (since, now) = (at("2025-09-17T10:07:13Z"), at("2026-05-02T03:31:00Z"));
    for text in ["*/20 * * * *", "10,40 0-3 * * *", "0 0,23 1-20 * mon", "30 2 L,3 * *", "@every 77m"] {
        for zone in ZONES.into_iter().chain(["UTC", "America/Havana"]) {
            let schedule = Schedule::parse(text, Some(zone)).expect("a schedule");
            assert_eq!(schedule.count(since, now), schedule.between(since, now).count(), "{text} in {zone}");
        }
    }
}

#[test]
fn a_warning_says_where_kubernetes_picks_other_days() {
    let warns = |text: &str| Schedule::parse(text, None).expect("a schedule").day_warning().is_some();
    assert_eq!(["0 3 */14 * 0", "0 3 1 * */2", "0 3 */2 * */2", "0 3 1,*/5 * 1"].map(warns), [true; 4]);
    assert_eq!(["0 3 */2 * *", "0 3 * * */2", "0 3 1-31/2 * 0", "0 3 */1 * 0", "*/5 * 1 * 1"].map(warns), [false; 5]);
}

#[test]
fn empty_parts_of_a_list_are_ignored() {
    let from = "2026-06-01T00:00:00Z";
    assert_eq!(times("0 ,9,,17, * * *", "UTC", from, 2), times("0 9,17 * * *", "UTC", from, 2));
    let error = Schedule::parse("0 , * * *", None).expect_err("no hour");
    assert_eq!(error.to_string(), "the hour field has no value: ,");
}

fn field(min: u32, max: u32) -> impl Strategy<Value = String> {
    let part = prop_oneof![
        3 => (min..=max).prop_map(|a| a.to_string()),
        2 => (min..=max, min..=max).prop_map(|(a, b)| format!("{}-{}", a.min(b), a.max(b))),
        1 => (min..=max, min..=max, 1..=7u32).prop_map(|(a, b, step)| format!("{}-{}/{step}", a.min(b), a.max(b))),
    ];
    prop_oneof![
        3 => Just("*".to_string()),
        1 => (2..=9u32).prop_map(|step| format!("*/{step}")),
        4 => proptest::collection::vec(part, 1..3).prop_map(|parts| parts.join(",")),
    ]
}

/// A crontab text that `croner` reads as we do. A stepped star beside a day field means OR there.
fn expression() -> impl Strategy<Value = String> {
    let fields = (field(0, 59), field(0, 23), field(1, 31), field(1, 12), field(0, 6));
    let differs = |star: &str, other: &str| star.contains("*/") && other != "*";
    fields
        .prop_filter("croner reads it otherwise", move |(_, _, day, _, weekday)| {
            !differs(day, weekday) && !differs(weekday, day)
        })
        .prop_map(|(minute, hour, day, month, weekday)| format!("{minute} {hour} {day} {month} {weekday}"))
}

const ZONES: [&str; 10] = [
    BERLIN,
    "America/New_York",
    "America/St_Johns",
    "America/Santiago",
    "Africa/Cairo",
    "Africa/Casablanca",
    "Asia/Tehran",
    "Asia/Kathmandu",
    "Australia/Lord_Howe",
    "Pacific/Apia",
];

/// The next change of the zone's clock within a year after `at`, to the minute; `at` itself where there is none.
fn next_change(zone: &Zone, at: Instant) -> Instant {
    let offset = |at: Instant| zone.local(at).naive_local() - at.naive_utc();
    let steps = |from: Instant, step: TimeDelta, count: i32| (1..=count).map(move |n| from + step * n);
    let before = offset(at);
    let Some(day) = steps(at, TimeDelta::days(1), 366).find(|later| offset(*later) != before) else { return at };
    let mut minutes = steps(day - TimeDelta::days(1), TimeDelta::minutes(1), 24 * 60);
    minutes.find(|later| offset(*later) != before).expect("within the day")
}

/// The times in `(from, to]`, minute by minute: `croner` says which wall-clock times match, and crontab's rule is applied to each.
fn by_hand(text: &str, zone: &Zone, from: Instant, to: Instant) -> Vec<Instant> {
    let oracle = croner::Cron::from_str(text).expect("croner reads it");
    let matches = |wall: Instant| oracle.is_time_matching(&wall).expect("a time");
    let minutes = |from: Instant, to: Instant| {
        std::iter::successors(Some(from), |at| Some(*at + TimeDelta::minutes(1))).take_while(move |at| *at <= to)
    };
    let follows_real_time = text.split(' ').take(2).any(|field| field.starts_with('*'));
    let mut times: Vec<Instant> = if follows_real_time {
        minutes(from, to).filter(|at| matches(zone.local(*at).naive_local().and_utc())).collect()
    } else {
        // No clock is set by more than this in these years.
        let margin = TimeDelta::hours(2);
        let wall = |at: Instant| zone.local(at).naive_local().and_utc();
        let instant = |wall: Instant| match zone.instants(wall.naive_utc()) {
            MappedLocalTime::Single(at) => at.to_utc(),
            MappedLocalTime::Ambiguous(a, b) => a.to_utc().min(b.to_utc()),
            // The first minute that the clock shows again.
            MappedLocalTime::None => minutes(wall, wall + margin)
                .find_map(|wall| zone.instants(wall.naive_utc()).earliest())
                .expect("within hours")
                .to_utc(),
        };
        minutes(wall(from) - margin, wall(to) + margin).filter(|wall| matches(*wall)).map(instant).collect()
    };
    times.retain(|at| *at > from && *at <= to);
    times.sort_unstable();
    times.dedup();
    times
}

proptest! {
    #![proptest_config(ProptestConfig { cases: ProptestConfig::default().cases.max(2_000), failure_persistence: None, ..ProptestConfig::default() })]

    /// `PROPTEST_CASES=100000` asks for more.
    #[test]
    fn around_clock_changes_each_time_is_as_crontab_has_it(
        text in expression(),
        zone in prop::sample::select(ZONES.to_vec()),
        // The years 2020 to 2035.
        minute in 26_297_280i64..34_712_640,
        before in 1i64..300,
    ) {
        let zone = &super::zone(Some(zone)).expect("a zone");
        let change = next_change(zone, Instant::from_timestamp(minute * 60, 0).expect("in range"));
        let from = change - TimeDelta::minutes(before);
        let to = from + TimeDelta::hours(8);
        let schedule = Schedule::parse(&text, Some(&zone.to_string())).expect("a schedule");
        let ours: Vec<Instant> = schedule.times_after(from).take_while(|at| *at <= to).collect();
        prop_assert_eq!(ours, by_hand(&text, zone, from, to), "{} in {} after {}", text, zone, from);
    }
}

#[test]
fn croner_agrees_on_what_people_write() {
    for line in include_str!("lines.crontab").lines().filter(|line| !line.starts_with('#')) {
        let ours = Schedule::parse(line, None).expect("a schedule");
        let oracle = croner::Cron::from_str(line).expect("croner reads it");
        let mut time = at("2026-12-23T18:30:00Z");
        for _ in 0..10 {
            let next = ours.next_after(time).expect("it fires again");
            assert_eq!(Some(next), oracle.find_next_occurrence(&time, false).ok(), "{line} after {time}");
            time = next;
        }
    }
}

proptest! {
    #[test]
    fn in_utc_croner_agrees(text in expression(), seconds in 1_700_000_000i64..2_000_000_000) {
        let ours = Schedule::parse(&text, None).expect("a schedule");
        let oracle = croner::Cron::from_str(&text).expect("croner reads it");
        let start = Instant::from_timestamp(seconds, 0).expect("in range");
        let mut time = start;
        for _ in 0..3 {
            let expected = oracle.find_next_occurrence(&time, false).ok();
            let next = ours.next_after(time);
            // The two give up at different horizons.
            if next.is_none() || expected.is_none() || next.is_some_and(|next| next.year() > start.year() + 30) {
                break;
            }
            prop_assert_eq!(next, expected.map(|at| at.with_timezone(&Utc)), "{} after {}", text, time);
            time = next.expect("some");
        }
    }

    #[test]
    fn times_always_grow(
        (minute, hour) in (field(0, 59), field(0, 23)),
        zone in prop_oneof![Just(BERLIN), Just("America/New_York"), Just("Australia/Lord_Howe"), Just("Pacific/Apia")],
        seconds in 1_000_000_000i64..2_000_000_000,
    ) {
        let schedule = Schedule::parse(&format!("{minute} {hour} * * *"), Some(zone)).expect("a schedule");
        let mut time = Instant::from_timestamp(seconds, 0).expect("in range");
        for _ in 0..20 {
            let next = schedule.next_after(time).expect("it always fires again");
            prop_assert!(next > time);
            prop_assert!(next - time <= TimeDelta::hours(50));
            time = next;
        }
    }

    #[test]
    fn any_text_is_refused_or_read_without_panic(text in "[0-9*/,@a-zA-Z?() -]{0,30}", any in "\\PC{0,20}") {
        for text in [text, any] {
            if let Ok(schedule) = Schedule::parse(&text, Some(BERLIN)) {
                let _ = schedule.next_after(Instant::UNIX_EPOCH);
            }
        }
    }
}
