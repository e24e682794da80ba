//! The temporary Job that mounts a claim for `volume cp`.
//!
//! Its `activeDeadlineSeconds` is a lease that the command renews. If the command is killed, the Job times out, and its TTL
//! deletes it.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use api::advice::Command;
use api::files::TOOLS_IMAGE;
use api::meta::Object;
use api::pod_security::{Level, Policy};
use exit_code::Failure;
use proto::batch_v1::Job;
use proto::core_v1::{Namespace, PersistentVolumeClaim, Pod};
use serde_json::{Value, json};

use crate::connection::{Connection, Session};
use crate::interrupt;
use crate::job::waiting;
use crate::pod_stream::{self, Input, Output};
use crate::workload::delivery::{Draft, report};
use crate::workload::template::without_unset;
use crate::workload::user::User;

const TOOL: &str = "/raftsman-runtime";
const LEASE: Duration = Duration::from_secs(60);
const NOBODY: User = User { uid: 65534, gid: Some(65534) };

pub struct Mount<'a> {
    pub claim: &'a str,
    pub read_only: bool,
    pub user: Option<User>,
}

/// A running Pod with the claim at [`Mounted::root`].
pub struct Mounted {
    session: Session,
    config: client::Config,
    pod: Pod,
    pub root: String,
}

impl Mounted {
    /// Runs the runtime's executable in the Pod.
    pub async fn exec(&self, arguments: &[&str], has_stdin: bool) -> Result<(Input, Output), pod_stream::Error> {
        let mut query = vec![("stdout", "true"), ("stderr", "true"), ("command", TOOL)];
        query.extend(arguments.iter().map(|argument| ("command", *argument)));
        query.extend(has_stdin.then_some(("stdin", "true")));
        pod_stream::open(&self.session.client, &self.config, &self.pod, pod_stream::EXEC, &query).await
    }
}

impl Mount<'_> {
    /// Keeps the claim mounted while `work` runs.
    pub async fn during<T>(
        mut self,
        connection: &Connection,
        work: impl AsyncFnOnce(&Mounted) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let (session, config, name) = (connection.open()?, connection.config()?, self.claim);
        let claim: PersistentVolumeClaim = session.client.get(&session.namespace, name).await?;
        if claim.meta().deletion_timestamp.is_some() {
            return Err(Failure::Failed(format!("PersistentVolumeClaim {name} is being deleted")));
        }
        if self.user.is_none() && is_restricted(&session).await {
            self.user = Some(NOBODY);
        }
        let job = Draft::<Job>::new(self.manifest(), connection)?.create(&session, false).await?;
        let working = async {
            let pod = tokio::select! {
                pod = waiting::running_pod(&session, &job) => pod?.ok_or_else(|| {
                    format!("its Job has ended; see {}", Command::new("raftsman job why").arg(job.name()))
                }),
                obstacle = waiting::explain(&session, &job) => Err(obstacle),
            };
            let pod = pod.map_err(|cause| Failure::Failed(format!("cannot mount {name}: {cause}")))?;
            work(&Mounted { session: session.clone(), config, pod, root: self.root() }).await
        };
        let result = tokio::select! {
            result = interrupt::guard(working) => result,
            never = renew(&session, &job) => match never {},
        };
        if let Some(error) = session.delete(&job, "Background").await.err().filter(|error| !error.is_not_found()) {
            report("Warning", &format!("Job {} could not be deleted, and will expire: {error}", job.name()));
        }
        result
    }

    /// Its last component names a copy of the whole claim.
    fn root(&self) -> String {
        format!("/claims/{}", self.claim)
    }

    fn manifest(&self) -> Value {
        let mut security = json!({"allowPrivilegeEscalation": false, "seccompProfile": {"type": "RuntimeDefault"}});
        if let Some(User { uid, gid }) = self.user {
            (security["runAsUser"], security["runAsGroup"]) = (json!(uid), json!(gid));
            if uid != 0 {
                (security["runAsNonRoot"], security["capabilities"]) = (json!(true), json!({"drop": ["ALL"]}));
            }
        }
        without_unset(json!({
            "apiVersion": "batch/v1",
            "kind": "Job",
            "metadata": {"generateName": "volume-cp-"},
            "spec": {
                "activeDeadlineSeconds": LEASE.as_secs(),
                "ttlSecondsAfterFinished": 0,
                "backoffLimit": 0,
                "template": {"spec": {
                    "restartPolicy": "Never",
                    "automountServiceAccountToken": false,
                    "containers": [{
                        "name": "main",
                        "image": TOOLS_IMAGE,
                        "command": [TOOL, "hold"],
                        "securityContext": security,
                        // A ResourceQuota may require all four.
                        "resources": {"requests": {"cpu": "10m", "memory": "32Mi"}, "limits": {"cpu": "1", "memory": "256Mi"}},
                        "volumeMounts": [{"name": "claim", "mountPath": self.root(), "readOnly": self.read_only}],
                    }],
                    "volumes": [{"name": "claim", "persistentVolumeClaim": {"claimName": self.claim}}],
                }},
            },
        }))
    }
}

async fn is_restricted(session: &Session) -> bool {
    let namespace = session.client.get::<Namespace>("", &session.namespace).await;
    namespace.is_ok_and(|namespace| Policy::of(&namespace.meta().labels).0.enforce.level == Level::Restricted)
}

async fn renew(session: &Session, job: &Job) -> Infallible {
    let created = Instant::now();
    let extend = |job: &mut Job| {
        job.spec.get_or_insert_default().active_deadline_seconds =
            Some((created.elapsed() + LEASE).as_secs().cast_signed());
        true
    };
    loop {
        tokio::time::sleep(LEASE / 4).await;
        if let Err(error) = session.change(job.name(), false, extend).await {
            report("Warning", &format!("cannot extend the deadline of Job {}: {error}", job.name()));
        }
    }
}
