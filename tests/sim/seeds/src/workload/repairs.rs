//! Pipeline seeds: users edit, retry, rerun, backfill and delete the runs of two nights, and read the grid in between.
//!
//! ```text
//!  extract --+-- clean ---+-- load --Finished-- report
//!            +-- enrich --+     +--Failed---- rollback
//! ```

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Value, json};
use tests::connection::Request;
use tests::dice::Dice;

use super::action::{Action, Target};
use super::generate::{Generator, manifest, template};
use super::user::{Failure, User};
use crate::checkers::is_green;
use crate::object::Object;
use crate::record::Event;

pub const STEPS: [&str; 6] = ["extract", "clean", "enrich", "load", "report", "rollback"];
/// Before the simulation's clock starts. It never reaches the next one.
const NIGHTS: [&str; 2] = ["2029-12-30T02:00:00Z", "2029-12-31T02:00:00Z"];

pub fn generate(rng: &mut Dice, duration: Duration) -> Vec<(Duration, Action)> {
    let mut generator = Generator::new(rng, duration);
    let cron_jobs = STEPS.map(|step| cron_job(&mut generator, step));
    generator.actions.push((Duration::ZERO, Action::Create(cron_jobs.to_vec())));
    for night in NIGHTS {
        let mut at = Duration::from_millis(500);
        generator.actions.push((at, backfill(&STEPS, night, false)));
        while at < duration {
            // Some actions meet the previous one's Pods, and the others a night at rest.
            let pause = generator.pick([50..800, 1_500..3_500, 1_500..3_500]);
            at += generator.rng.millis(pause);
            generator.actions.push((at - Duration::from_millis(40), Action::ReadGrid));
            for action in repair(&mut generator, night) {
                generator.actions.push((at, action));
                at += generator.rng.millis(30..400);
            }
        }
    }
    generator.finish()
}

fn cron_job(generator: &mut Generator, step: &str) -> Value {
    let on = match step {
        "extract" => json!([]),
        "clean" => json!([{"cronJob": "extract", "condition": generator.pick(["Complete", "IndexComplete"])}]),
        "enrich" => json!([{"cronJob": "extract"}]),
        "load" => json!([{"cronJob": "clean"}, {"cronJob": "enrich"}]),
        "report" => json!([{"cronJob": "load", "condition": "Finished"}]),
        _ => json!([{"cronJob": "load", "condition": "Failed"}]),
    };
    let mut job = match step {
        "extract" | "clean" => {
            json!({"completionMode": "Indexed", "completions": 2, "parallelism": 2, "backoffLimitPerIndex": 0})
        }
        _ => json!({"backoffLimit": 0}),
    };
    (job["dependsOn"], job["template"]) = (on, code(generator));
    generator.maybe(20, &mut job, "ttlSecondsAfterFinished", [0, 2]);
    let mut spec = json!({"schedule": "0 2 * * *", "jobTemplate": {"spec": job}});
    generator.maybe(40, &mut spec, "successfulJobsHistoryLimit", [0, 1]);
    manifest("CronJob", "default", step, json!({"spec": spec}))
}

fn code(generator: &mut Generator) -> Value {
    let (run, stop) = (generator.pick([20, 100, 200, 900]), generator.pick([0, 1]));
    template(&format!("run={run}ms,stop={stop}s,exit={}", generator.pick(["0", "0", "0", "1,percent=35"])))
}

fn backfill(steps: &[&str], night: &str, rerun: bool) -> Action {
    let body = json!({"from": night, "to": night, "cronJobs": steps[1..], "rerun": rerun});
    Action::Post(Target::new("CronJob", "default", steps[0]), "backfill".to_owned(), body)
}

fn repair(generator: &mut Generator, night: &str) -> Vec<Action> {
    let step = generator.pick(["extract", "extract", "extract", "clean", "clean", "enrich", "load"]);
    let name = format!("{step}-{}", json!(night).time("").expect("it is a time") / 60);
    let (first, newest) = (Target::new("Job", "default", &name), Target::new("Job", "default", &format!("{name}*")));
    let retry = |body| Action::Post(first.clone(), "retrywith".to_owned(), body);
    let delete = Action::Delete(newest.clone(), generator.pick(["Background", "Foreground"]).to_owned());
    let edit = json!({"jobTemplate": {"spec": {"template": code(generator)}}});
    let edit = Action::Patch(Target::new("CronJob", "default", step), edit);
    let range = json!({"from": NIGHTS[0], "to": NIGHTS[1], "rerun": true});
    let rerun_both = Action::Post(Target::new("CronJob", "default", step), "backfill".to_owned(), range);
    let last_night = format!("{step}-{}*", json!(NIGHTS[1]).time("").expect("it is a time") / 60);
    match generator.rng.roll(19) {
        14 | 15 => vec![rerun_both.clone(), edit, rerun_both],
        16 => vec![rerun_both, Action::StopRerun],
        17 => vec![rerun_both.clone(), Action::StopRerun, rerun_both],
        18 => vec![rerun_both, Action::Cancel(Target::new("Job", "default", &last_night))],
        0 | 1 => vec![retry(json!({}))],
        2 | 3 => vec![edit, retry(json!({"latest": true}))],
        4 | 5 => vec![retry(json!({"rerun": true}))],
        6 => vec![retry(json!({"rerun": true})), generator.pick([Action::Cancel(newest), delete])],
        7..=9 => vec![delete.clone(), delete, backfill(&[step], night, false)],
        10 => vec![edit, backfill(&[step], night, true)],
        11 => vec![backfill(&STEPS, night, false)],
        12 => vec![delete],
        _ => vec![Action::Renew],
    }
}

pub fn stop_rerun(user: &User) -> Result<(), Failure> {
    let table = user.command("cron backfills")?;
    let running = table.lines().find(|line| line.contains("-rerun-") && line.contains(" Running "));
    running
        .and_then(|line| line.split(' ').next())
        .map_or(Ok(()), |name| user.command(&format!("cron cancel {name}")).map(drop))
}

/// Records the grid, and returns the commands that it advises for outdated runs. A failure upstream needs a repair first.
pub fn read_grid(user: &User) -> Result<BTreeSet<String>, Failure> {
    let revision = || Ok(user.send(Request::get("/api/v1/namespaces"))?.number("metadata.resourceVersion"));
    let (first, text, last) = (revision()?, user.command("cron history extract -o json")?, revision()?);
    let grid: Value = serde_json::from_str(&text).expect("the output is JSON");
    let runs = grid.list("steps").iter().flat_map(|step| {
        step.list("runs").iter().filter(|run| is_green(&grid, step.text("name"), run.number("column")))
    });
    let commands = runs.filter_map(|run| run.text("outdated.command").strip_prefix("raftsman "));
    let commands = commands.map(str::to_owned).collect();
    user.journal.add(Event::Grid { revisions: first..=last, grid });
    Ok(commands)
}
