//! Random pipelines are edited, repaired, interrupted and repaired again. Following the advice must then mend every night.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use proto::raftsman_v1::BackfillRequest;

use super::code;
use super::model::{Model, image, request, run_name};
use crate::cron_backfill::Action;
use crate::dependency::{COMPLETE, FAILED};
use crate::job_state::JobState;
use crate::meta::Object;
use crate::verdict::Verdict;
use crate::{lineage, retry};

const STEPS: [&str; 4] = ["a", "b", "c", "d"];
const HANDLER: &str = "rollback";
const NIGHTS: [u8; 3] = [2, 3, 4];

#[derive(Clone, Debug)]
enum Event {
    Edit {
        step: usize,
        has_bug: bool,
    },
    Rerun {
        step: usize,
        first: u8,
    },
    Retry {
        step: usize,
        night: u8,
        rerun: bool,
        latest: bool,
    },
    /// The numbers select among what exists.
    CancelBackfill(usize),
    CancelJob(usize),
    Advance(Vec<usize>),
    Settle,
}

fn event() -> impl Strategy<Value = Event> {
    let step = || 0..STEPS.len();
    prop_oneof![
        3 => (step(), proptest::bool::weighted(0.3)).prop_map(|(step, has_bug)| Event::Edit { step, has_bug }),
        4 => (0..2usize, 2..4u8).prop_map(|(step, first)| Event::Rerun { step, first }),
        3 => (step(), 2..5u8, any::<bool>(), any::<bool>())
            .prop_map(|(step, night, rerun, latest)| Event::Retry { step, night, rerun, latest }),
        2 => any::<usize>().prop_map(Event::CancelBackfill),
        2 => any::<usize>().prop_map(Event::CancelJob),
        5 => proptest::collection::vec(any::<usize>(), 1..20).prop_map(Event::Advance),
        1 => Just(Event::Settle),
    ]
}

struct Pipeline {
    model: Model,
    /// For each step, a bit for each earlier step that it depends on.
    edges: [u8; 4],
    edits: usize,
    /// By the name of the backfill.
    reruns: Vec<(String, BackfillRequest)>,
}

impl Pipeline {
    fn deploy(&mut self, step: usize, has_bug: bool) {
        self.edits += 1;
        let upstream = (0..step).filter(|earlier| self.edges[step] >> earlier & 1 == 1);
        let after = Vec::from_iter(upstream.map(|earlier| (STEPS[earlier].to_owned(), COMPLETE)));
        self.model.deploy(STEPS[step], &format!("{}{}", if has_bug { "bug" } else { "v" }, self.edits), &after);
    }

    fn unfinished(&self, number: usize) -> Option<usize> {
        let jobs = &self.model.jobs;
        let unfinished = Vec::from_iter((0..jobs.len()).filter(|at| !JobState::of(&jobs[*at]).is_finished()));
        unfinished.get(number % unfinished.len().max(1)).copied()
    }

    fn apply(&mut self, event: Event) {
        match event {
            Event::Edit { step, has_bug } => self.deploy(step, has_bug),
            Event::Rerun { step, first } => {
                let request = request(&[STEPS[step]], first, 4, true);
                if let Ok(plan) = self.model.backfill(&request) {
                    self.reruns.push((plan.name, request));
                }
            }
            Event::Retry { step, night, rerun, latest } => {
                drop(self.model.retry(&run_name(STEPS[step], night), rerun, latest))
            }
            Event::CancelBackfill(number) => {
                if let Some((name, _)) = self.reruns.get(number % self.reruns.len().max(1)) {
                    self.model.cancel_backfill(name);
                }
            }
            Event::CancelJob(number) => {
                if let Some(name) = self.unfinished(number).map(|at| self.model.jobs[at].name().to_owned()) {
                    self.model.cancel(&name);
                }
            }
            Event::Advance(numbers) => {
                for number in numbers {
                    self.unfinished(number).map(|at| self.model.advance(at));
                }
            }
            Event::Settle => self.model.settle(),
        }
    }

    /// Retries what has failed, with the current templates, and renews what is outdated.
    fn follow_advice(&mut self) {
        for run in STEPS.iter().flat_map(|step| NIGHTS.map(|night| run_name(step, night))) {
            if self.model.verdict(&run) != Verdict::Succeeded {
                self.model.retry(&run, false, true).unwrap();
                self.model.settle();
            }
            let step = run.split('-').next().unwrap();
            let outdated = lineage::among_jobs("etl", &self.model.jobs).outdated(&run, step);
            if let Some(outdated) = outdated {
                assert!(outdated.command.ends_with("--rerun --latest"), "{}", outdated.command);
                self.model.retry(&outdated.rerun_job, true, outdated.latest).unwrap();
                self.model.settle();
                assert_eq!(
                    code::version(self.model.standing(&run)),
                    code::current_version(&self.model.cron_jobs[step])
                );
            }
        }
    }

    /// Repeats the last rerun's command. All that it covers must then have the current code.
    fn repeat_last_rerun(&mut self) {
        let Some((_, request)) = self.reruns.pop() else { return };
        let plan = self.model.backfill(&request).unwrap();
        self.model.settle();
        for step in plan.steps.iter().filter(|step| step.cron_job.name() != HANDLER) {
            for run in &step.runs {
                let standing = self.model.standing(retry::known_as(&run.job));
                assert_eq!(code::version(standing), code::current_version(&step.cron_job), "{}", standing.name());
                assert!(run.action == Action::Succeeded || standing.name() == run.job.name());
            }
        }
        let backfills = self.model.attempts().backfills();
        assert_eq!(backfills.iter().find(|backfill| backfill.name == plan.name).unwrap().state, "Succeeded");
    }

    fn check_no_handler_ran_without_a_failure(&self) {
        let model = &self.model;
        for (handler, job) in &model.handled {
            assert!(model.real_failures.contains(job), "{handler} ran for {job}");
        }
        for run in STEPS.iter().flat_map(|step| NIGHTS.map(|night| run_name(step, night))) {
            let standing = model.standing(&run);
            let is_discredited = Verdict::ended(standing).is_some_and(|verdict| verdict != Verdict::Succeeded);
            assert!(!is_discredited || model.real_failures.contains(standing.name()), "{}", standing.name());
        }
    }

    fn check_nights(&self) {
        let model = &self.model;
        for run in STEPS.iter().flat_map(|step| NIGHTS.map(|night| run_name(step, night))) {
            let standing = model.standing(&run);
            assert_eq!(model.verdict(&run), Verdict::Succeeded, "{}", standing.name());
            assert_eq!(image(standing), model.images[&model.stated[standing.name()].code]);
            for read in &standing.status.as_ref().unwrap().dependencies {
                assert_eq!(read.uid, model.standing(&read.name).uid(), "the input of {}", standing.name());
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, rng_seed: RngSeed::Fixed(80), failure_persistence: None, ..Default::default() })]

    #[test]
    fn following_the_advice_ends_every_night_on_the_planned_code_and_current_inputs(
        edges in any::<[u8; 4]>(),
        handled in 1..STEPS.len(),
        events in proptest::collection::vec(event(), 1..16),
    ) {
        let mut pipeline = Pipeline { model: Model::default(), edges, edits: 0, reruns: Vec::new() };
        (0..STEPS.len()).for_each(|step| pipeline.deploy(step, false));
        pipeline.model.deploy(HANDLER, "v0", &[(STEPS[handled].to_owned(), FAILED)]);
        pipeline.model.backfill(&request(&[&STEPS[..], &[HANDLER]].concat(), 2, 4, false)).unwrap();
        pipeline.model.settle();
        for event in events {
            pipeline.apply(event);
            pipeline.check_no_handler_ran_without_a_failure();
        }
        for (at, step) in STEPS.iter().enumerate() {
            if pipeline.model.images[&code::current_version(&pipeline.model.cron_jobs[*step])].contains("bug") {
                pipeline.deploy(at, false);
            }
        }
        pipeline.model.settle();
        pipeline.follow_advice();
        pipeline.check_nights();
        pipeline.repeat_last_rerun();
        pipeline.follow_advice();
        pipeline.check_nights();
        pipeline.check_no_handler_ran_without_a_failure();
    }
}
