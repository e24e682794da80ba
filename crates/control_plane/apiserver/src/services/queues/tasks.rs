//! In a forecast, an array whose own end is unknown returns its quota task by task, at their time limits.

use std::collections::HashMap;
use std::sync::Arc;

use api::job_demand;
use api::time::{self, Instant};
use proto::batch_v1::{Job, JobAdmission};
use queueing::{Admitted, Engine, Id, Shape, Workload};

/// Bounds the work of one forecast: each step costs [`STEP_COST`], plus one for each running task. Later tasks never end.
const WORK_MAX: usize = 200_000;
const STEP_COST: usize = 200;

pub(super) struct Tasks {
    /// Those that have not ended.
    pub left: i32,
    pub parallelism: i32,
    pub time_limit: Option<i64>,
    /// Of one more Pod, if the array is admitted.
    pub shape: Option<Arc<Shape>>,
    /// When the running ones have started.
    pub started: Vec<Instant>,
}

impl Tasks {
    pub fn of(job: &Job) -> Option<Tasks> {
        job_demand::array_minimum(job).filter(|minimum| *minimum == 1)?;
        let (spec, shape) = (job.spec.as_ref()?, Shape::of_job(job, &[])?);
        Some(Tasks {
            left: spec.completions? - job.status.as_ref()?.succeeded,
            parallelism: job_demand::of(job)?.count,
            time_limit: shape.pod_limit,
            shape: shape.held.is_some().then(|| Arc::new(Shape { never_preempts: true, ..shape })),
            started: Vec::new(),
        })
    }

    pub fn admit(&mut self, admission: &JobAdmission) {
        self.time_limit = self.time_limit.into_iter().chain(admission.run_seconds).min();
    }

    fn ends(&self) -> impl Iterator<Item = Instant> {
        self.started.iter().filter_map(|at| Some(time::later(*at, self.time_limit?)))
    }
}

#[derive(Default)]
pub(super) struct Arrays {
    pub tasks: HashMap<Id, Tasks>,
    work: usize,
}

impl queueing::nodes::Nodes for Arrays {
    fn ends(&self, id: &Id) -> Vec<Instant> {
        self.tasks.get(id).into_iter().flat_map(Tasks::ends).collect()
    }
}

impl Arrays {
    /// Starts the tasks that have got quota, and ends those that are due. Returns when the next one ends.
    pub fn step(&mut self, id: &Id, engine: &mut Engine, now: Instant) -> Option<Instant> {
        let tasks = self.tasks.get_mut(id).filter(|_| self.work < WORK_MAX)?;
        let (limit, admitted) = (tasks.time_limit?, engine.admitted(id)?.clone());
        tasks.started.resize(usize::try_from(admitted.count).ok()?, now);
        self.work += STEP_COST + tasks.started.len();
        tasks.started.retain(|at| time::later(*at, limit) > now);
        let count = i32::try_from(tasks.started.len()).ok()?;
        tasks.left -= admitted.count - count;
        let (wanted, shape) = (tasks.left.min(tasks.parallelism), admitted.shape.clone().or(tasks.shape.clone()));
        let admitted = Admitted { count, wanted, min_count: 1, shape, ..admitted };
        engine.set(id.clone(), (tasks.left > 0).then_some(Workload::Admitted(admitted)));
        tasks.ends().min()
    }
}
