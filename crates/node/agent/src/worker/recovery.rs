//! How a worker finds out what has already happened to its Pod: from the node's records, and from the API where those are missing.
//!
//! The two disagree after a restore (the API is behind) and after another agent has run the node (the records are missing).

use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use api::silence::NODE_UNREACHABLE;
use chrono::{DateTime, TimeDelta, Utc};
use pacing::Complaint;
use prost::Message;
use proto::core_v1::PodStatus;

use super::Worker;
use super::decide::after_reboot;
use super::life::{self, DISRUPTION};
use crate::log_spool::LogSpool;
use crate::runtime::last_words;
use crate::types::{Exit, Health, Role, Run, StartId, container_statuses, is_terminal, members, spec};

/// In a Pod's directory: how the Pod ended, where its containers' exit codes do not tell. No container's name has a dot.
const OUTCOME: &str = "outcome.pb";

impl Worker {
    /// Takes up what an agent before this one left.
    pub(super) async fn recover(&mut self) {
        let is_inherited = self.await_fencing().await;
        let found = self.read_records().await;
        let has_records = !found.is_empty();
        Box::pin(self.sandbox.recover(&self.pod, has_records)).await;
        // The node keeps the records of the last starts only.
        for member in members(spec(&self.pod)) {
            let mut reported = self.pod.status.iter().flat_map(container_statuses);
            let reported = reported.find(|status| status.name == member.container.name);
            self.lives[member.index].earlier = reported.and_then(|status| status.ended_runs);
        }
        self.adopt(found).await;
        let is_unrecorded =
            self.adopt_reported(life::reported(&self.pod, self.shared.containers.runtime.name(), Utc::now()));
        if self.has_ended() || (self.shared.containers.runtime.is_simulated() && self.outcome_file().is_none()) {
            return;
        }
        if let Some(outcome) = self.load_outcome() {
            return self.conclude(outcome);
        }
        self.resume_eviction();
        self.resume_stall();
        if is_inherited && !has_records {
            let why = "the Pod ran under an agent that stopped renewing the node's Lease and was replaced";
            self.disrupt(why);
            let (phase, reason, message) = ("Failed".to_owned(), NODE_UNREACHABLE.to_owned(), why.to_owned());
            return self.conclude(PodStatus { phase, reason, message, ..PodStatus::default() });
        }
        if !has_records && is_unrecorded.contains(&true) && spec(&self.pod).restart_policy == "Never" {
            // The API shows only its init containers as started, but the others may have run since.
            for member in members(spec(&self.pod)).filter(|member| member.role == Role::Main) {
                if self.lives[member.index].starts == 0 {
                    self.lives[member.index].started(Run::Exited(Exit::unknown(Utc::now())));
                }
            }
        }
        // Without records the volumes are gone too, so the init containers have to run again, as after a reboot.
        let is_older = |index: usize| is_unrecorded[index] || self.is_older_than_boot(index);
        let older: Vec<bool> = (0..self.lives.len()).map(is_older).collect();
        after_reboot(&self.pod, &mut self.lives, |index| older[index]);
    }

    /// Returns which containers only the status shows as started.
    pub(super) fn adopt_reported(&mut self, containers: Vec<life::Reported>) -> Vec<bool> {
        let mut is_unrecorded = vec![false; self.lives.len()];
        for reported in containers {
            let life = &mut self.lives[reported.index];
            if let (0, Some((starts, exit))) = (life.starts, reported.ran) {
                // It ran, and its records are gone: to run it again would be to run it twice.
                life.starts = starts - 1;
                life.started(Run::Exited(exit));
                is_unrecorded[reported.index] = true;
            }
            life.failures = life.failures.max(reported.failures);
        }
        is_unrecorded
    }

    async fn read_records(&mut self) -> Vec<(StartId, Run)> {
        let mut complaint = Complaint::default();
        loop {
            match self.shared.containers.runtime.recover(&self.pod).await {
                Ok(found) => return found,
                // Not knowing what ran, starting anything could run it twice.
                Err(error) => {
                    if complaint.is_new(&error) {
                        tracing::error!(pod = %self.name.name, %error, "cannot read container state; retrying");
                    }
                    tokio::time::sleep(Duration::from_secs(2)).await;
                }
            }
        }
    }

    async fn adopt(&mut self, found: Vec<(StartId, Run)>) {
        let names: Vec<String> = members(spec(&self.pod)).map(|member| member.container.name.clone()).collect();
        for (id, mut run) in found {
            Box::pin(self.track_log(&id, LogSpool::track)).await;
            let Some(index) = names.iter().position(|name| *name == id.container) else {
                // An ephemeral container that a restore has made the API forget. Nothing else would end it with its Pod.
                if matches!(run, Run::Running { .. }) {
                    self.shared.containers.runtime.stop(&id, Duration::ZERO).await;
                    self.shared.containers.runtime.wait(&id).await;
                }
                continue;
            };
            if let Run::Exited(exit) = &mut run {
                last_words::add(exit, &*self.shared.containers.runtime, &id, self.member(index).container).await;
                self.blame_freeze(index, &id, exit);
            }
            let life = &mut self.lives[index];
            life.starts = id.number;
            life.started(run);
            if life.is_running() {
                let known = Health::reported(&self.pod, &id.container);
                self.listen(index, id.clone());
                self.look_after(index, id, known);
            }
        }
    }

    fn is_older_than_boot(&self, index: usize) -> bool {
        let latest = self.lives[index].starts.checked_sub(1);
        latest.is_some_and(|number| self.shared.containers.runtime.is_older_than_boot(&self.start_id(index, number)))
    }

    /// A Pod that was started before this agent took the node over may still run on a machine that is only partitioned. Waits
    /// until that machine has fenced it, because any report would let its Job replace it. Returns whether this is such a Pod.
    pub(super) async fn await_fencing(&mut self) -> bool {
        // `startTime` is rounded down to seconds.
        let is_earlier = |at: &DateTime<Utc>| self.is_accepted && self.since + TimeDelta::seconds(1) <= *at;
        let Some(took_over_at) = self.shared.took_over_at.get().copied().filter(is_earlier) else { return false };
        let runtime = &self.shared.containers.runtime;
        if self.has_ended() || runtime.is_simulated() || !runtime.processes(&self.name.uid).is_empty() {
            return false;
        }
        // The last renewal was at least the Lease's duration before the takeover, which leaves a margin for the clocks.
        let until = self.ends_after.and_then(|after| took_over_at.checked_add_signed(TimeDelta::from_std(after).ok()?));
        let left = || until.map(|until| (until - Utc::now()).to_std().unwrap_or_default());
        if left() != Some(Duration::ZERO) {
            let end =
                until.map_or_else(|| "indefinitely".to_owned(), |until| format!("until {}", until.format("%FT%TZ")));
            let message = format!(
                "The Pod may run {end} under the node's previous agent. If that host is down, force-delete the Pod"
            );
            self.shared.teller.awaits_fencing(&self.pod, &message);
        }
        while !self.gone && !self.has_ended() {
            let news = tokio::time::timeout(left().unwrap_or(Duration::MAX), self.mailbox.take()).await;
            let Ok(news) = news else { break };
            self.hear(news);
        }
        true
    }

    /// Ends a Pod of which nothing runs with this phase, reason and message.
    pub(super) fn conclude(&mut self, outcome: PodStatus) {
        let status = self.pod.status.get_or_insert_default();
        (status.phase, status.reason, status.message) = (outcome.phase, outcome.reason, outcome.message);
        status.causes = outcome.causes;
        status.conditions.retain(|known| outcome.conditions.iter().all(|saved| saved.r#type != known.r#type));
        status.conditions.extend(outcome.conditions);
        self.must_report = true;
    }

    fn outcome_file(&self) -> Option<PathBuf> {
        Some(self.shared.containers.runtime.directory(&self.name.uid)?.join(OUTCOME))
    }

    fn load_outcome(&self) -> Option<PodStatus> {
        let outcome = PodStatus::decode(&*fs::read(self.outcome_file()?).ok()?).ok()?;
        // A restore that has undone the Pod's success may have removed the record of its results too.
        let needs_results = outcome.phase == "Succeeded" && api::files::collected(spec(&self.pod)).is_some();
        (is_terminal(&outcome.phase) && !needs_results).then_some(outcome)
    }

    /// Keeps how the Pod ended, in case a restore makes the API forget it. Otherwise an evicted Pod would be restarted or count
    /// as succeeded, and one that met its deadline would be found to have missed it.
    pub(super) fn save_outcome(&self) {
        let (Some(status), Some(path)) = (&self.pod.status, self.outcome_file()) else { return };
        if status.phase != "Failed" && spec(&self.pod).active_deadline_seconds.is_none() {
            return;
        }
        if self.shared.fitness.disk.fault().is_some() {
            // The write might hang.
            return;
        }
        let kept = [DISRUPTION, api::relocation::NODE_UNHEALTHY, api::checkpoint::CONDITION];
        let outcome = PodStatus {
            phase: status.phase.clone(),
            reason: status.reason.clone(),
            message: status.message.clone(),
            causes: status.causes.clone(),
            conditions: status
                .conditions
                .iter()
                .filter(|condition| kept.contains(&&*condition.r#type))
                .cloned()
                .collect(),
            ..PodStatus::default()
        };
        // It exists already, the Pod never started, or the disk is full. None of these may hold up the report.
        if let Err(error) = File::create_new(path).and_then(|mut file| file.write_all(&outcome.encode_to_vec())) {
            tracing::debug!(pod = %self.name.name, %error, "cannot save the Pod's final status");
        }
    }
}
