//! Hands the runs of a Job's Pod to the log spool.

use proto::core_v1::{Pod, PodCondition};
use proto::raftsman_v1::LogRun;

use super::Worker;
use crate::log_spool::LogSpool;
use crate::runtime::simulated;
use crate::types::{Exit, Run, StartId};

impl Worker {
    /// `None`: no Job controls the Pod.
    fn log_run(&self, id: &StartId) -> Option<LogRun> {
        api::log_run::of(&self.pod, &id.container, id.number)
    }

    /// `track` is [`LogSpool::track_new`] for a run that has just started, and otherwise [`LogSpool::track`].
    pub(super) async fn track_log(&mut self, id: &StartId, track: fn(&LogSpool, LogRun)) {
        if !self.shared.containers.runtime.is_simulated()
            && let Some(run) = self.log_run(id)
        {
            self.shared.logs.spool.unblock(move |spool| track(spool, run)).await;
        }
    }

    /// For a container that could not be created, so that the archive lists its Pod too.
    pub(super) async fn spool_failed_start(&mut self, id: &StartId, exit: &Exit) {
        if let Some((run, exit)) = self.log_run(id).map(|run| (run, exit.clone())) {
            self.shared.logs.spool.unblock(move |spool| spool.add(run, &exit, &[])).await;
        }
    }

    /// Adds a condition to the final status if deleting the Pod could lose a part of a log.
    pub(super) async fn flag_large_logs(&mut self) {
        if self.shared.containers.runtime.is_simulated() || self.gone || api::log_run::exceeds_archive(&self.pod) {
            return;
        }
        if self.logs_surely_fit() {
            return;
        }
        let Some(run) = api::log_run::of(&self.pod, "", 0) else { return };
        if self.shared.logs.spool.unblock(move |spool| spool.exceeds_archive(&run.pod_uid)).await {
            let condition = PodCondition {
                r#type: api::log_run::EXCEEDS_ARCHIVE.to_owned(),
                status: "True".to_owned(),
                message: "a container's log may exceed the size limit of the log archive".to_owned(),
                ..PodCondition::default()
            };
            let is_transient = |error: client::Error| error.is_servers_fault() || error.is_conflict();
            // An older agent has already reported the final status, which is not sent again.
            while self.has_ended() && self.add_stored_condition(condition.clone()).await.is_err_and(is_transient) {
                tokio::time::sleep(std::time::Duration::from_secs(1)).await;
            }
            api::condition::set(&mut self.pod.status.get_or_insert_default().conditions, condition, chrono::Utc::now());
        }
    }

    /// A Pod whose runs have just been spooled needs no look at the disk.
    fn logs_surely_fit(&self) -> bool {
        let fits =
            |index: usize, number: u32| self.shared.logs.spool.surely_fits_archive(&self.start_id(index, number));
        self.has_started()
            && self.lives.iter().enumerate().all(|(index, life)| (0..life.starts).all(|number| fits(index, number)))
    }

    fn add_stored_condition(&self, condition: PodCondition) -> impl Future<Output = Result<(), client::Error>> + use<> {
        let (client, name) = (self.shared.client.clone(), self.name.clone());
        async move {
            let mut pod: Pod = client.get(&name.namespace, &name.name).await?;
            if api::meta::Object::uid(&pod) == name.uid {
                api::condition::set(&mut pod.status.get_or_insert_default().conditions, condition, chrono::Utc::now());
                client.update_status(pod).await?;
            }
            Ok(())
        }
    }

    /// Spools the log of a running container when it ends, before that is reported and the Pod can be deleted for it.
    pub(super) fn log_collector(&self, index: usize, id: &StartId) -> Option<Box<LogCollector>> {
        if !self.shared.containers.runtime.is_simulated() {
            return self.log_run(id).map(|_| Box::new(LogCollector::Files(id.clone())));
        }
        let Some(Run::Running { started_at }) = self.lives[index].current else { return None };
        let log = simulated::log(&self.pod, started_at)?;
        Some(Box::new(LogCollector::Simulated(Box::new(self.log_run(id)?), log)))
    }
}

pub(super) enum LogCollector {
    Files(StartId),
    Simulated(Box<LogRun>, Vec<u8>),
}

impl LogCollector {
    /// Blocking.
    pub(super) fn collect(self, spool: &LogSpool, exit: &Exit) {
        match self {
            LogCollector::Files(id) => spool.collect(&id),
            LogCollector::Simulated(run, log) => spool.add(*run, exit, &log),
        }
    }
}
