//! Asks agents for the runs whose logs they have not uploaded yet.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, future};
use prost::Message;
use proto::raftsman_v1::{LogRun, PendingLogs, PendingLogsRequest, server_message};

use super::{Agent, Agents};

const TIMEOUT: Duration = Duration::from_secs(3);

impl Agents {
    /// The runs of a Job that wait on these nodes, or on any connected node. Also returns the nodes that did not list them all.
    pub async fn pending_logs(
        &self,
        only: Option<&[&str]>,
        namespace: &str,
        job_uid: &str,
    ) -> (Vec<LogRun>, Vec<String>) {
        let mut agents: Vec<(String, Arc<Agent>)> = {
            let nodes = self.nodes.lock();
            let wanted: Vec<_> = match only {
                Some(names) => names.iter().filter_map(|name| nodes.get_key_value(*name)).collect(),
                None => nodes.iter().collect(),
            };
            wanted.into_iter().filter_map(|(name, agent)| Some((name.clone(), agent.upgrade()?))).collect()
        };
        agents.retain(|(_, agent)| agent.pending_logs);
        // An agent of many simulated nodes is asked once, under its first name.
        agents.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        let mut seen = HashSet::new();
        agents.retain(|(_, agent)| seen.insert(Arc::as_ptr(agent).addr()));
        let request = PendingLogsRequest { namespace: namespace.to_owned(), job_uid: job_uid.to_owned() };
        let asked =
            agents.iter().map(|(node, agent)| tokio::time::timeout(TIMEOUT, ask(agent.clone(), node, &request)));
        let responses = future::join_all(asked).await;
        let (mut runs, mut silent) = (Vec::new(), Vec::new());
        for ((node, agent), response) in agents.iter().zip(responses) {
            let pending = response.ok().flatten();
            if pending.as_ref().is_none_or(|pending| pending.truncated) {
                silent.push(node.clone());
            }
            let is_own = |run: &LogRun| self.agent(&run.node).is_ok_and(|speaker| Arc::ptr_eq(&speaker, agent));
            let is_wanted = |run: &LogRun| run.namespace == namespace && run.job_uid == job_uid && is_own(run);
            let listed = pending.unwrap_or_default().runs.into_iter().filter(is_wanted);
            runs.extend(listed.map(|run| LogRun { archived: false, ..run }));
        }
        (runs, silent)
    }
}

async fn ask(agent: Arc<Agent>, node: &str, request: &PendingLogsRequest) -> Option<PendingLogs> {
    let message = server_message::Message::PendingLogs(request.clone());
    let mut response = Agents::ask_agent(agent, node, message).await.ok()?.answer;
    PendingLogs::decode(response.next().await?.ok()?.data).ok()
}
