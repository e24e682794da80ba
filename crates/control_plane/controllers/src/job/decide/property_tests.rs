//! What must hold whatever happens: generated Jobs, Pods that end, are deleted and restart in any order, controllers that die
//! before or after a Commit, and Commits that arrive late.

use api::indexes::{INDEXED, Indexes, is_indexed};
use api::job_state::JobState;
use api::proto::batch_v1::JobSpec;
use api::proto::raftsman_v1::write::Op;
use proptest::prelude::*;

use super::world::World;
use crate::cache::pod_view::Phase;
use crate::runtime::plan::Plan;

#[derive(Clone, Debug)]
enum Step {
    Look,
    /// A controller decides, sends its Plan and dies. The Plan arrives after so many steps, or never.
    Die(usize),
    /// The nth Pod gets this phase.
    Report(usize, Phase),
    /// The nth Pod fails with this exit code.
    Exit(usize, i32),
    /// The nth Pod cannot be scheduled on so many nodes.
    Unschedulable(usize, u8),
    Delete(usize),
    Wait(i64),
    Parallelism(i32),
    /// completions and parallelism of an Indexed Job.
    Size(i32),
    Suspend(bool),
    /// Somebody takes the owner from the nth Pod.
    Disown(usize),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        6 => Just(Step::Look),
        2 => (0..6usize).prop_map(Step::Die),
        4 => (0..40usize).prop_map(|n| Step::Report(n, Phase::Running)),
        4 => (0..40usize).prop_map(|n| Step::Report(n, Phase::Succeeded)),
        3 => (0..40usize).prop_map(|n| Step::Report(n, Phase::Failed)),
        3 => (0..40usize, 1..20i32).prop_map(|(n, code)| Step::Exit(n, code)),
        2 => (0..40usize, any::<u8>()).prop_map(|(n, nodes)| Step::Unschedulable(n, nodes)),
        1 => (0..40usize).prop_map(Step::Delete),
        2 => (1..700i64).prop_map(Step::Wait),
        1 => (0..6i32).prop_map(Step::Parallelism),
        1 => (0..9i32).prop_map(Step::Size),
        1 => any::<bool>().prop_map(Step::Suspend),
        1 => (0..40usize).prop_map(Step::Disown),
    ];
    prop::collection::vec(step, 1..120)
}

fn specs() -> impl Strategy<Value = JobSpec> {
    let limits = (0..4i32, prop::option::of(0..3i32), prop::option::of(0..4i32));
    (0..6i32, prop::option::of(0..12i32), limits, any::<bool>(), any::<bool>()).prop_map(
        |(parallelism, completions, (limit, per_index, max_failed), late, indexed)| {
            let indexed = indexed && completions.is_some();
            let per_index = per_index.filter(|_| indexed);
            JobSpec {
                parallelism: Some(parallelism),
                completions,
                completion_mode: indexed.then(|| INDEXED.into()),
                backoff_limit: Some(if per_index.is_some() { i32::MAX } else { limit }),
                backoff_limit_per_index: per_index,
                max_failed_indexes: max_failed.filter(|_| per_index.is_some()),
                pod_replacement_policy: late.then(|| "Failed".into()),
                ..Default::default()
            }
        },
    )
}

/// A world with controllers that die, and what they have sent.
struct Course {
    world: World,
    /// Plans under way, each with the steps until it arrives.
    sent: Vec<(usize, Plan)>,
    /// How many Pods have ended well while they were held, and their indexes.
    succeeded: i32,
    done: Indexes,
}

impl Course {
    fn new(spec: JobSpec) -> Course {
        Course { world: World::new(spec), sent: Vec::new(), succeeded: 0, done: Indexes::default() }
    }

    fn take(&mut self, step: &Step) -> Result<(), TestCaseError> {
        let world = &mut self.world;
        let nth = |n: usize| world.created.get(n % world.created.len().max(1)).cloned();
        match step {
            Step::Look => {}
            Step::Die(steps) => {
                let plan = world.decide();
                prop_assert_eq!(&plan, &world.decide(), "deciding twice is the same");
                self.sent.push((*steps, plan));
            }
            Step::Report(n, phase) => {
                if let Some(name) = nth(*n) {
                    let held = world.pods.get(&name).filter(|pod| pod.is_tracked() && !pod.is_terminal());
                    if let (Some(pod), Phase::Succeeded) = (held, phase) {
                        self.done.insert(pod.index.unwrap_or_default());
                        self.succeeded += 1;
                    }
                    world.report(&name, *phase);
                }
            }
            Step::Exit(n, code) => nth(*n).into_iter().for_each(|name| world.exit(&name, *code)),
            Step::Unschedulable(n, nodes) => nth(*n).into_iter().for_each(|name| world.unschedulable(&name, *nodes)),
            Step::Delete(n) => {
                if let Some(name) = nth(*n) {
                    world.delete(&name);
                }
            }
            Step::Disown(n) => {
                if let Some(pod) = nth(*n).and_then(|name| world.pods.get_mut(&name)) {
                    pod.object.owners.clear();
                }
            }
            Step::Wait(seconds) => world.now += chrono::TimeDelta::seconds(*seconds),
            Step::Parallelism(parallelism) => world.job.spec.as_mut().unwrap().parallelism = Some(*parallelism),
            Step::Suspend(suspend) => world.job.spec.as_mut().unwrap().suspend = Some(*suspend),
            Step::Size(size) => {
                let spec = world.job.spec.as_mut().unwrap();
                if is_indexed(spec) {
                    (spec.completions, spec.parallelism) = (Some(*size), Some(*size));
                }
            }
        }
        if matches!(step, Step::Parallelism(_) | Step::Suspend(_) | Step::Size(_)) {
            world.touch_job();
        }
        self.deliver()?;
        let plan = self.world.decide();
        self.commit(&plan).map(drop)
    }

    /// Plans of dead controllers arrive. Each is stored whole, or refused because the Job has been written since.
    fn deliver(&mut self) -> Result<(), TestCaseError> {
        let (now, later) = std::mem::take(&mut self.sent).into_iter().partition(|(steps, _)| *steps == 0);
        self.sent = later;
        self.sent.iter_mut().for_each(|(steps, _)| *steps -= 1);
        for (_, plan) in now {
            self.commit(&plan)?;
            if !plan.writes.is_empty() {
                prop_assert!(!self.commit(&plan)?, "the same Plan was stored twice");
            }
        }
        Ok(())
    }

    /// Stores a Plan if it is fresh, and checks what it did.
    fn commit(&mut self, plan: &Plan) -> Result<bool, TestCaseError> {
        let before = self.world.clone();
        if self.world.apply(plan).is_err() {
            return Ok(false);
        }
        let world = &self.world;
        let status = |world: &World| world.job.status.clone().unwrap_or_default();
        let (old, new, spec) = (status(&before), status(world), world.job.spec.clone().unwrap());

        // Never more than parallelism, nor more than are needed.
        let created = world.created.len() - before.created.len();
        let running = active(world);
        prop_assert!(created == 0 || running <= spec.parallelism.unwrap_or(1), "{running} of {:?}", spec.parallelism);
        let possible = new.succeeded + running;
        prop_assert!(created == 0 || spec.completions.is_none_or(|completions| possible <= completions), "{possible}");

        // What a Pod came to is in the counters when, and only when, it is released.
        let released = plan.writes.iter().filter_map(|write| match write.op() {
            Op::Metadata(write) if !write.remove_finalizers.is_empty() => before.pods.get(&write.name),
            _ => None,
        });
        let (well, other): (Vec<_>, Vec<_>) = released.partition(|pod| {
            pod.phase == Phase::Succeeded && (!pod.interrupted || spec.pod_replacement_policy.is_some())
        });
        let ended = JobState::of(&before.job).is_finished();
        if !is_indexed(&spec) && !ended {
            prop_assert_eq!(new.succeeded - old.succeeded, count(well.len()));
        }
        let failed = new.failed - old.failed;
        prop_assert!((0..=count(other.len())).contains(&failed), "{failed} of {}", other.len());
        let certain = other
            .iter()
            .filter(|pod| pod.phase == Phase::Failed && (!is_indexed(&spec) || pod.index < spec.completions));
        prop_assert!(ended || failed >= count(certain.count()));
        let grouped: i32 = new.failures.iter().map(|group| group.pods).sum();
        prop_assert_eq!(grouped, new.failed, "each failed Pod is in one group");
        let added = new.usage.unwrap_or_default().cpu_milliseconds - old.usage.unwrap_or_default().cpu_milliseconds;
        let released_cpu: i64 = other.iter().map(|pod| pod.usage.cpu_milliseconds).sum();
        prop_assert_eq!(added, if ended { 0 } else { released_cpu }, "usage is added when a Pod is released");
        prop_assert!(new.waiting.is_none() || JobState::of(&world.job) == JobState::Running, "{new:?}");
        prop_assert!(new.ready.unwrap_or_default() <= new.active && new.active >= 0);
        let mut owned = world.pods.values().filter(|pod| pod.controller().is_some());
        prop_assert!(ended || !JobState::of(&world.job).is_finished() || owned.all(|pod| pod.is_terminal()));
        Ok(true)
    }
}

fn active(world: &World) -> i32 {
    let runs = world.pods.values().filter(|pod| pod.controller().is_some() && pod.is_tracked() && !pod.is_terminal());
    count(runs.filter(|pod| pod.deletion.is_none()).count())
}

fn count(pods: usize) -> i32 {
    i32::try_from(pods).unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]

    #[test]
    fn never_too_many_and_each_counted_once(spec in specs(), steps in steps()) {
        let mut course = Course::new(spec);
        for step in &steps {
            course.take(step)?;
        }
        let status = course.world.job.status.clone().unwrap_or_default();
        prop_assert!(status.succeeded <= course.succeeded);
        let completed = Indexes::known(&status.completed_indexes, i32::MAX);
        prop_assert_eq!(completed.common(&course.done), completed, "an index that no Pod has completed");
    }

    /// If all that runs ends well from some time on, the Job ends; and then it holds no Pod and is left alone.
    #[test]
    fn it_ends_and_lets_go(spec in specs(), steps in steps()) {
        let mut course = Course::new(spec);
        for step in &steps {
            course.take(step)?;
        }
        let mut world = course.world;
        let spec = world.job.spec.as_mut().unwrap();
        spec.suspend = Some(false);
        spec.parallelism = Some(3);
        world.touch_job();
        for _ in 0..60 {
            world.settle();
            world.now += chrono::TimeDelta::seconds(600);
            for name in world.created.clone() {
                world.report(&name, Phase::Succeeded);
            }
        }
        world.settle();
        prop_assert!(JobState::of(&world.job).is_finished(), "{:?}", world.job.status);
        let mut owned = world.pods.values().filter(|pod| pod.controller().is_some());
        prop_assert!(owned.all(|pod| !pod.is_tracked() && pod.is_terminal()));
        let status = world.job.status.clone().unwrap();
        prop_assert_eq!((status.active, status.terminating), (0, Some(0)));
    }
}
