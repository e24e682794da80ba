use api::proto::core_v1::Pod;

use super::*;
use crate::cache::pod_view::Phase;

/// 2030-01-01T00:00:00Z. Times below are seconds from it.
const MIDNIGHT: i64 = 1_893_456_000;

fn at(seconds: f64) -> Now {
    let monotonic = (seconds * 1000.0) as i64;
    Now { monotonic, unix: MIDNIGHT * 1000 + monotonic }
}

fn pod(bound: i64, started: i64, finished: Option<i64>) -> Arc<PodView> {
    let stamp = |seconds| u32::try_from(MIDNIGHT + seconds).unwrap();
    let mut pod = PodView::of(Pod::default());
    let (phase, version) = if finished.is_some() { (Phase::Succeeded, "2") } else { (Phase::Running, "1") };
    (pod.phase, pod.object.resource_version) = (phase, version.into());
    let finished = finished.map_or(0, stamp);
    pod.accounting = Some(PodUsage { rate: Arc::default(), bound: stamp(bound), started: stamp(started), finished });
    Arc::new(pod)
}

fn nobody(_: &PodView) -> Account {
    Account::default()
}

fn bound_at(seconds: f64) -> (Meter, Arc<PodView>) {
    let (mut meter, pod) = (Meter::default(), pod(seconds as i64 + 1, seconds as i64 + 1, None));
    meter.observe(None, Some(&pod), at(seconds), nobody);
    (meter, pod)
}

fn taken(meter: &mut Meter, now: Now) -> f64 {
    meter.take(now).iter().flat_map(|record| &record.rows).map(|row| row.pod_seconds).sum()
}

#[test]
fn a_fraction_of_a_second_counts_once_however_the_pod_ends() {
    for ended in [Some(pod(1, 1, Some(0))), None] {
        let (mut meter, running) = bound_at(0.25);
        meter.observe(Some(&running), ended.as_ref(), at(0.75), nobody);
        meter.observe(ended.as_deref(), ended.as_ref(), at(1.0), nobody);
        meter.observe(ended.as_deref(), None, at(2.0), nobody);
        assert_eq!(taken(&mut meter, at(9.0)), 0.5);
        assert!(meter.take(at(99.0)).is_empty() && meter.accounts.is_empty());
    }
}

#[test]
fn a_pod_that_only_stores_files_is_not_charged() {
    let (mut meter, running) = bound_at(0.25);
    let mut storing = PodView::clone(&running);
    (storing.is_storing, storing.object.resource_version) = (true, "2".into());
    let storing = Arc::new(storing);
    meter.observe(Some(&running), Some(&storing), at(0.75), nobody);
    meter.confirm(at(600.0), |_| true);
    meter.observe(Some(&storing), Some(&pod(1, 1, Some(1))), at(601.0), nobody);
    assert_eq!(taken(&mut meter, at(609.0)), 0.5);
}

#[test]
fn midnight_splits_the_confirmed_time() {
    let (mut meter, _) = bound_at(-10.0);
    meter.confirm(at(20.0), |_| true);
    let days: Vec<_> = meter.take(at(50.0)).iter().map(|it| format!("{} {}", it.day, it.rows[0].pod_seconds)).collect();
    assert_eq!(days, ["2029-12-31 10", "2030-01-01 20"]);
}

#[test]
fn a_clock_jump_changes_no_duration() {
    for days in [-400, 400] {
        let (mut meter, _) = bound_at(0.0);
        let now = Now { unix: at(30.0).unix + days * DAY, ..at(30.0) };
        meter.confirm(now, |_| true);
        assert_eq!(taken(&mut meter, now), 30.0);
    }
}

#[test]
fn the_lag_of_the_watch_is_not_charged() {
    for (ended, expected) in [(Some(pod(1, 1, Some(15))), 15.0), (Some(pod(1, 1, Some(9000))), 10.0), (None, 10.0)] {
        let (mut meter, running) = bound_at(0.0);
        meter.confirm(at(10.0), |_| true);
        meter.observe(Some(&running), ended.as_ref(), at(50.0), nobody);
        assert_eq!(taken(&mut meter, at(50.0)), expected);
    }
}

#[test]
fn a_new_leader_charges_only_what_follows_the_watermark() {
    for (watermark, finished, expected) in
        [(20.0, None, 30.0), (20.0, Some(25), 5.0), (20.0, Some(15), 0.0), (-1e9, None, 40.0), (1e6, None, 10.0)]
    {
        let pods = [pod(10, 10, finished)];
        let mut meter = Meter::resume(&pods, (at(watermark).unix, 1), at(40.0), nobody);
        meter.observe(None, pods.first(), at(40.0), nobody);
        meter.confirm(at(50.0), |_| true);
        assert_eq!(taken(&mut meter, at(50.0)), expected, "{watermark} {finished:?}");
    }
}

#[test]
fn a_watermark_from_a_slow_clock_repeats_no_ended_pod() {
    let mut meter = Meter::resume(&[pod(10, 10, Some(25))], (0, 2), at(40.0), nobody);
    assert_eq!(meter.take(at(50.0)), []);
}

#[test]
fn an_outage_is_charged_only_as_far_as_the_node_reports_a_run() {
    for (report, is_ready, expected) in [
        (None, true, 9000.0),
        (None, false, 0.0),
        (Some(pod(0, 0, Some(100))), true, 100.0),
        (Some(pod(0, 8950, Some(8960))), true, 10.0),
    ] {
        let pods = [pod(0, 0, None)];
        let mut meter = Meter::resume(&pods, (at(0.0).unix, 1), at(8940.0), nobody);
        assert!(meter.has_gap(at(8940.0)));
        meter.observe(Some(&pods[0]), report.as_ref().or(pods.first()), at(8970.0), nobody);
        meter.confirm(at(9000.0), |_| is_ready);
        assert_eq!(taken(&mut meter, at(9000.0)), expected);
    }
}
