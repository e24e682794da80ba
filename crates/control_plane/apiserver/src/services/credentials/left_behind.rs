//! What a blocked user has set up. Others may depend on it, so it is reported and not removed.

use api::advice::Command;
use api::job_state::JobState;
use api::kind::Kind;
use api::meta::{self, Object as _};
use api::pod_phase::Phase;
use apiserver_core::auth::{Attributes, Deed, UserToken};
use apiserver_core::model::context::Identity;
use apiserver_core::model::resource::resource_of;
use apiserver_core::storage::records;
use apiserver_webhooks::webhook_event::{CONFIG, Webhook, is_suspended};
use proto::batch_v1::{CronJob, Job};
use proto::core_v1::{Pod, Secret};

use crate::registry::Registry;
use crate::services::join::record::{self as join, JoinToken};
use crate::services::token_controller;

/// Commands per finding.
const COMMANDS_MAX: usize = 50;

/// One sentence for each kind of thing, with the commands that end it. `person` has the groups of all known credentials.
pub(super) fn warnings(registry: &Registry, person: &Identity) -> Vec<String> {
    let (caches, user) = (&registry.caches, person.name.as_str());
    let may = |verb: &str, group: &str, resource: &str, namespace: &str| {
        let deed = Deed { verb, group, resource, namespace: Some(namespace), ..Deed::default() };
        registry.authorizer.grants(person, &Attributes::Resource(deed))
    };
    let tokens = records::list::<UserToken>(caches, UserToken::PREFIX).into_iter().map(|record| record.value);
    let tokens = tokens.filter(|it| it.created_by == user && it.user != user && it.is_valid(registry.now()));
    let tokens = tokens.map(|it| Command::new("raftsman user revoke").arg(it.user).flag("--token", it.id));
    let joins = join_tokens(registry, user).into_iter().map(|id| Command::new("raftsman join-token revoke").arg(id));
    let webhooks = records::list::<Webhook>(caches, CONFIG).into_iter().filter(|it| it.value.created_by == user);
    let webhooks = webhooks.map(|it| Command::new("raftsman webhook remove").arg(it.value.name));
    let jobs = commands(registry, "raftsman job cancel", |job: &Job| {
        job.status.as_ref().is_some_and(|it| it.created_by == user) && !JobState::of(job).is_finished()
    });
    let pods = commands(registry, "kubectl delete pod", |pod: &Pod| {
        let status = pod.status.as_ref().filter(|it| !Phase::of(&it.phase).has_ended());
        let owner = pod.metadata.as_ref().and_then(meta::controller_of);
        status.is_some_and(|it| it.created_by == user) && owner.is_none_or(|owner| owner.kind != "Job")
    });
    let cron_jobs = commands(registry, "raftsman cron pause", |it: &CronJob| {
        !is_suspended(it)
            && ["create", "update", "patch"].iter().any(|verb| may(verb, "batch", "cronjobs", it.namespace()))
    });
    let secrets = commands(registry, "kubectl delete secret", |it: &Secret| {
        it.r#type == token_controller::TYPE
            && ["get", "list"].iter().any(|verb| may(verb, "", "secrets", it.namespace()))
    });
    let findings: [(&str, Vec<Command>); 7] = [
        ("created tokens for other users, which still work", tokens.collect()),
        ("created join tokens, which are now suspended; machines that have joined stay", joins.collect()),
        ("created webhooks, which still receive events", webhooks.collect()),
        ("has Jobs that keep running, with their ServiceAccount tokens", jobs),
        ("has Pods that keep running, with their ServiceAccount tokens", pods),
        ("may have written CronJobs, which record no author and keep running", cron_jobs),
        ("could read ServiceAccount tokens in Secrets, which still work", secrets),
    ];
    let found = findings.into_iter().filter(|(_, commands)| !commands.is_empty());
    let mut warnings: Vec<String> =
        found.map(|(what, commands)| format!("{user} {what}. To end them: {}", joined(&commands))).collect();
    warnings.push(format!(
        "what {user} set up or copied through a ServiceAccount, or with a role that has been removed, is not listed; review the \
         Jobs, CronJobs and Secrets in their namespaces"
    ));
    if registry.authorizer.is_cluster_admin(person) {
        warnings.push(format!(
            "{user} was an administrator. End any copy of admin.kubeconfig with `raftsman credential revoke --user admin`; if \
             they had a server's files or the recovery key, follow the procedure for a stolen server"
        ));
    }
    warnings
}

/// The IDs of the unexpired join tokens that `user` has created.
pub(super) fn join_tokens(registry: &Registry, user: &str) -> Vec<String> {
    let all = records::list::<JoinToken>(&registry.caches, join::PREFIX).into_iter().map(|record| record.value);
    all.filter(|it| it.creator == user && !it.is_expired(registry.now().timestamp())).map(|it| it.id).collect()
}

/// The command `words` for each selected object.
fn commands<K: Kind>(registry: &Registry, words: &'static str, selects: impl Fn(&K) -> bool) -> Vec<Command> {
    let cached = registry.caches.kind(resource_of::<K>()).view("", 0).objects;
    let objects = cached.iter().filter_map(|object| object.decode().downcast::<K>());
    objects.filter(selects).map(|it| Command::on(words, it.name(), it.namespace())).collect()
}

fn joined(commands: &[Command]) -> String {
    let mut parts: Vec<String> = commands.iter().take(COMMANDS_MAX).map(Command::to_string).collect();
    if commands.len() > COMMANDS_MAX {
        parts.push(format!("then repeat this command for {} more", commands.len() - COMMANDS_MAX));
    }
    parts.join(", ")
}
