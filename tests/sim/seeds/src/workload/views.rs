//! Reads the verdicts that the CLI, the console and the metrics show, once the cluster is at rest.

use std::collections::BTreeSet;

use serde_json::Value;
use tests::connection::Request;
use tests::exposition::Exposition;

use super::user::{Failure, User};
use crate::object::Object;
use crate::record::Event;

pub fn read(user: &User) -> Result<(), Failure> {
    let show = |source, uid: &str, verdict: &str| {
        user.journal.add(Event::View { source, uid: uid.to_owned(), verdict: verdict.to_owned() });
    };
    let json =
        |line: &str| user.command(line).map(|text| serde_json::from_str::<Value>(&text).expect("the output is JSON"));
    for record in json("job history -A --limit 0 -o json")?.list("items") {
        show("job history", record.text("uid"), record.text("verdict"));
    }
    let cron_jobs = user.list("CronJob")?;
    if cron_jobs.is_empty() {
        return Ok(());
    }
    let (table, console) = (user.command("cron list -A")?, user.send(Request::get("/ui/rows/crons?follow=false"))?);
    let (metrics, mut steps) = (Exposition::parse(&user.text(Request::get("/metrics"))?), BTreeSet::new());
    for cron_job in &cron_jobs {
        let (name, uid) = (cron_job.name(), cron_job.uid());
        show("cron list", uid, last_result(&table, name));
        let row = console.list("rows").iter().find(|row| row["uid"] == uid);
        show("console", uid, row.map_or("no row", |row| row.text("verdict")));
        let label = format!("cronjob=\"{name}\"");
        let series = |family: &str| {
            let mut samples = metrics.families.get(family).into_iter().flat_map(|family| &family.samples);
            samples.find(|(series, _)| series.split(['{', ',', '}']).any(|pair| pair == label))
        };
        let verdict =
            series("raftsman_cronjob_verdict").and_then(|(it, _)| it.split("verdict=\"").nth(1)?.split('"').next());
        show("metrics", uid, verdict.unwrap_or_default());
        if let Some((_, value)) = series("raftsman_cronjob_last_run_failed") {
            show("last_run_failed", uid, &value.to_string());
        }
        if steps.contains(uid) {
            continue;
        }
        for step in
            json(&format!("cron history {name} -n {} --limit 1000 -o json", cron_job.namespace()))?.list("steps")
        {
            steps.insert(step.text("uid").to_owned());
            show("cron history", step.text("uid"), step.text("health.verdict"));
            for run in step.list("runs").iter().filter(|run| !run.text("verdict.uid").is_empty()) {
                show("cron history", run.text("verdict.uid"), run.text("verdict.verdict"));
            }
        }
    }
    Ok(())
}

/// The workloads use a name in only one namespace.
fn last_result<'a>(table: &'a str, name: &str) -> &'a str {
    let column = table.find("LAST RESULT").expect("the header has this column");
    let row = table.lines().find(|row| row.split_whitespace().nth(1) == Some(name));
    match row.and_then(|row| row[column..].split(' ').next()) {
        Some("Complete" | "Outdated") => "Succeeded",
        Some("Stuck") => "Waiting",
        Some("<none>") => "",
        other => other.unwrap_or("no row"),
    }
}
