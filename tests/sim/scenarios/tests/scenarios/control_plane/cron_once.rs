//! Many CronJobs while the member that starts their Jobs is killed, frozen or cut off.
//!
//! ```text
//! c0 @every 5s, catchUp: All      |....|....|....|....|     each time has its Job, and none has two
//! d0 @every 5s                    |....|.........|....|     times may be missing, but never the latest
//! leader                       a ---x  b ----frozen  a ---cut off
//! ```
//!
//! A member that thaws, or hears of the others again, still believes that it leads: for a moment two do. A watch hears of every
//! Job that is ever created. `RAFTSMAN_CRON_FAULTS=200 RAFTSMAN_CRON_JOBS=200` asks for more.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::SystemTime;

use client::api::cron_run;
use client::api::meta::Object;
use client::api::proto::batch_v1::{CronJob, CronJobSpec, Job, JobSpec, JobTemplateSpec};
use client::api::proto::core_v1::{Container, PodSpec, PodTemplateSpec};
use client::api::proto::meta_v1::ObjectMeta;
use client::api::time::Instant;
use client::watch::Event;
use tests::dice::{Dice, rounds};
use tests::hearing::{Heard, connect, hear};
use tests::members::{Members, Program};
use tests::patience::{eventually, seconds};
use tests::sim::{heal_network, scenario};

const PERIOD: i64 = 5;

/// The Jobs that each CronJob has started, by name, and the time for which it did, in seconds since 1970.
type Starts = Arc<Mutex<BTreeMap<String, BTreeMap<String, i64>>>>;

/// Those whose name begins with `c` catch up with all times.
fn cron_job(name: &str) -> CronJob {
    let container = Container { name: "main".into(), image: "any".into(), ..Container::default() };
    let pod = PodSpec { restart_policy: "Never".into(), containers: vec![container], ..PodSpec::default() };
    let job = JobSpec {
        suspend: Some(true),
        template: Some(PodTemplateSpec { spec: Some(pod), ..PodTemplateSpec::default() }),
        ..JobSpec::default()
    };
    CronJob {
        metadata: Some(ObjectMeta { namespace: "default".into(), name: name.into(), ..ObjectMeta::default() }),
        spec: Some(CronJobSpec {
            schedule: format!("@every {PERIOD}s"),
            catch_up: name.starts_with('c').then(|| "All".to_owned()),
            job_template: Some(JobTemplateSpec { spec: Some(job), ..JobTemplateSpec::default() }),
            ..CronJobSpec::default()
        }),
        status: None,
    }
}

/// Notes a Job that was created.
fn note(starts: &Starts, heard: Heard<Job>) {
    if let Heard::Change(Event::Added(job)) = heard {
        let scheduled = cron_run::scheduled_time(&job).unwrap();
        let owner = job.controller().unwrap().name.clone();
        starts.lock().unwrap().entry(owner).or_default().insert(job.name().to_owned(), scheduled.timestamp());
    }
}

/// The times for which there was a Job, in their order.
fn sorted(starts: &BTreeMap<String, i64>) -> Vec<i64> {
    let mut times: Vec<i64> = starts.values().copied().collect();
    times.sort_unstable();
    times
}

/// Takes the leader away for a while.
fn strike(members: &mut Members, dice: &mut Dice, round: usize) -> &'static str {
    let leader = members.leader();
    let while_away = dice.millis(1500..4000);
    match round % 3 {
        0 => {
            members.kill(leader);
            std::thread::sleep(while_away);
            members.restart(leader);
            "killed"
        }
        1 => {
            members.freeze(leader);
            std::thread::sleep(while_away);
            members.thaw(leader);
            "frozen"
        }
        _ => {
            members.machine(leader).isolate();
            std::thread::sleep(while_away);
            heal_network();
            "cut off"
        }
    }
}

#[test]
fn each_time_of_a_schedule_has_one_job_over_faults_of_the_leader() {
    scenario(|| {
        let mut members = Members::start(Program::Server);
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let client = runtime.block_on(connect(&members));
        let starts = Starts::default();
        let heard = starts.clone();
        runtime.spawn(hear(client.clone(), move |change| note(&heard, change)));
        let mut created = BTreeMap::new();
        let count = rounds("RAFTSMAN_CRON_JOBS", 20);
        // Their Jobs stay, so there are fewer of those that prove less.
        for name in
            (0..count).map(|number| format!("c{number}")).chain((0..count / 10).map(|number| format!("d{number}")))
        {
            let create = async || match client.create(cron_job(&name)).await {
                // The answer to the first attempt was lost.
                Err(error) if error.is_already_exists() => client.get("default", &name).await,
                created => created,
            };
            let made = eventually(seconds(60), || runtime.block_on(create()).map_err(|error| error.to_string()));
            created.insert(name, made.created_at().unwrap().timestamp());
        }
        let mut dice = Dice::thrown();
        let mut faults: BTreeMap<&str, usize> = BTreeMap::new();
        for round in 0..rounds("RAFTSMAN_CRON_FAULTS", 9) {
            *faults.entry(strike(&mut members, &mut dice, round)).or_default() += 1;
            std::thread::sleep(dice.millis(0..2000));
        }

        let end = Instant::from(SystemTime::now()).timestamp();
        let is_told =
            |jobs: Option<&BTreeMap<String, i64>>| jobs.is_some_and(|jobs| jobs.values().any(|time| *time >= end));
        eventually(seconds(15), || {
            let starts = starts.lock().unwrap();
            let silent: Vec<&String> = created.keys().filter(|name| !is_told(starts.get(*name))).collect();
            if silent.is_empty() { Ok(()) } else { Err(format!("without a start since {end}: {silent:?}")) }
        });
        let starts = starts.lock().unwrap();
        let mut missed = 0;
        for (name, created) in &created {
            let times = sorted(&starts[name]);
            let all: Vec<i64> =
                (1..).map(|step| created + step * PERIOD).take_while(|at| at <= times.last().unwrap()).collect();
            if name.starts_with('c') {
                assert_eq!(times, all, "{name}");
            } else {
                assert!(times.is_sorted_by(|one, next| one < next), "{name}: {times:?}");
                assert!(times.iter().all(|at| all.contains(at)), "{name}: {times:?}");
                missed += all.len() - times.len();
            }
        }
        let jobs: usize = starts.values().map(BTreeMap::len).sum();
        println!("{jobs} Jobs, {missed} times missed where that is allowed, the leader was {faults:?}");
    });
}
