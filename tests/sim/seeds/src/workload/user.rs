//! Performs actions through the API, on each server in turn.

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Mutex, mpsc};
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};
use tests::cluster::Client;
use tests::connection::{Error, Request};
use tests::process::{Ran, binary};

use super::action::{Action, Target};
use super::receiver::Receiver;
use super::repairs;
use crate::endpoints::Endpoints;
use crate::object::Object;
use crate::probe;
use crate::record::{Event, Journal};

/// An object with this label is created by the user that it names.
pub const USER_LABEL: &str = "user";
const ATTEMPTS: usize = 20;
const TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, thiserror::Error)]
pub enum Failure {
    #[error("rejected: {0}")]
    Rejected(String),
    #[error("unknown outcome: {0}")]
    Unknown(String),
}

pub struct User {
    pub endpoints: Endpoints,
    pub journal: Journal,
    pub receiver: Receiver,
    pub requests: AtomicUsize,
    /// Whether a request with an unknown outcome is sent again.
    pub retries: AtomicBool,
    /// The names of the servers that get no requests.
    pub avoided: Mutex<Vec<String>>,
}

impl User {
    pub fn perform(&self, action: &Action) {
        let (started, text) = (tests::sim::now(), action.to_string());
        let error = self.try_perform(action).err().map(|failure| failure.to_string());
        let (verb, object) = text.split_once(' ').expect("an action has a verb");
        self.journal.add(Event::Action { verb: verb.to_owned(), object: object.to_owned(), started, error });
    }

    pub fn try_perform(&self, action: &Action) -> Result<(), Failure> {
        match action {
            Action::Create(objects) => objects.iter().try_for_each(|object| {
                self.write("POST", &format!("{}?fieldValidation=Strict", Target::of(object).collection()), object)
            }),
            Action::Patch(target, spec) => self.write("PATCH", &self.path(target)?, &json!({"spec": spec})),
            Action::Label(target, labels) => {
                self.write("PATCH", &self.path(target)?, &json!({"metadata": {"labels": labels}}))
            }
            Action::Cancel(job) => self.write("POST", &format!("{}/cancel", self.path(job)?), &json!({})),
            Action::Retry(job) => self.write("POST", &format!("{}/retry", self.path(job)?), &json!({})),
            Action::Delete(target, how) => {
                self.write("DELETE", &self.path(target)?, &json!({"propagationPolicy": how}))
            }
            Action::Drain(node) => self.drain(node),
            Action::Run(Target { namespace, name, .. }) => {
                self.command(&format!("cron run {name} -n {namespace}")).map(drop)
            }
            Action::Backfill(namespace, names, seconds) => {
                let range = format!("--from 2029-12-31T23:00:00Z --to 2029-12-31T23:00:{:02}Z", seconds - 1);
                self.command(&format!("cron backfill {} -n {namespace} {range}", names.join(" "))).map(drop)
            }
            Action::AddWebhook(name, flags) => {
                self.command(&format!("webhook add {name} --url {}{name} {flags}", self.receiver.url)).map(drop)
            }
            Action::Retire(flags) => self.command(&format!("retirement enable {flags}")).map(drop),
            Action::Post(target, subresource, body) => {
                self.send(Request::write("POST", &format!("{}/{subresource}", self.path(target)?), body)).map(drop)
            }
            Action::StopRerun => repairs::stop_rerun(self),
            Action::ReadGrid => repairs::read_grid(self).map(drop),
            Action::Renew => repairs::read_grid(self)?.first().map_or(Ok(()), |line| self.command(line).map(drop)),
            Action::Respond(status) => {
                self.receiver.respond_with(*status);
                Ok(())
            }
        }
    }

    fn drain(&self, node: &str) -> Result<(), Failure> {
        self.try_perform(&Action::Patch(Target::new("Node", "", node), json!({"unschedulable": true})))?;
        let mut pods = self.list("Pod")?;
        pods.retain(|pod| pod.namespace() != probe::NAMESPACE);
        pods.iter().filter(|pod| pod.text("spec.nodeName") == node && pod.is_live()).try_for_each(|pod| {
            let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod.name()}});
            self.write("POST", &format!("{}/eviction", self.path(&Target::of(pod))?), &eviction)
        })
    }

    fn path(&self, target: &Target) -> Result<String, Failure> {
        let Some(prefix) = target.name.strip_suffix('*') else {
            return Ok(format!("{}/{}", target.collection(), target.name));
        };
        let matching = self.list(&target.kind)?.into_iter().filter(|object| object.name().starts_with(prefix));
        let newest = matching.max_by_key(|object| object.time("metadata.creationTimestamp"));
        self.path(&Target::of(&newest.ok_or_else(|| Failure::Rejected("not found".to_owned()))?))
    }

    /// The objects of all namespaces.
    pub fn list(&self, kind: &str) -> Result<Vec<Value>, Failure> {
        let mut list = self.send(Request::get(&Target::new(kind, "", "").collection()))?;
        let mut items = list["items"].as_array_mut().map(std::mem::take).unwrap_or_default();
        items.iter_mut().for_each(|item| item["kind"] = json!(kind));
        Ok(items)
    }

    fn write(&self, method: &'static str, path: &str, body: &Value) -> Result<(), Failure> {
        let started = tests::sim::now();
        let response =
            self.send(Request::write(method, path, body).by_admin(body["metadata"]["labels"][USER_LABEL].as_str()))?;
        self.journal.add(Event::Acknowledged { started, is_deletion: method == "DELETE", response });
        Ok(())
    }

    pub fn send(&self, request: Request) -> Result<Value, Failure> {
        Ok(serde_json::from_str(&self.text(request)?).expect("the API responds with JSON"))
    }

    pub fn text(&self, request: Request) -> Result<String, Failure> {
        self.on_any_server(move |client| match request.call(client.kubeconfig().as_ref()) {
            Ok(body) => Ok(body),
            Err(Error::Transport { .. }) => Err(Failure::Unknown("the connection failed".to_owned())),
            Err(Error::Status { request, code, body }) => {
                let message =
                    serde_json::from_str(&body).map_or(body, |status: Value| status.text("message").to_owned());
                if matches!(code, 401 | 429 | 500..) || message.contains("cluster version") {
                    return Err(Failure::Unknown(message));
                }
                assert!(!matches!(code, 400 | 422), "the workload is invalid: {request}: {message}");
                Err(Failure::Rejected(message))
            }
        })
    }

    /// Runs `raftsman` with these arguments, and returns its output.
    pub fn command(&self, line: &str) -> Result<String, Failure> {
        let line = line.to_owned();
        self.on_any_server(move |client| {
            let mut command = std::process::Command::new(binary("raftsman"));
            let ran = Ran::run(command.args(line.split(' ')).env("RAFTSMAN_KUBECONFIG", client.kubeconfig()));
            let message = ran.stderr.lines().next().unwrap_or_default().to_owned();
            match ran.code {
                Some(0) => Ok(ran.stdout),
                _ if ["not found", "exists", "forbidden", "cannot be fulfilled"]
                    .iter()
                    .any(|it| message.contains(it))
                    && !message.contains("cluster version") =>
                {
                    Err(Failure::Rejected(message))
                }
                _ => Err(Failure::Unknown(message)),
            }
        })
    }

    /// An attempt that times out is not cancelled, so it may take effect after later ones.
    fn on_any_server<T: Send + 'static>(
        &self,
        call: impl FnOnce(&Client) -> Result<T, Failure> + Clone + Send + 'static,
    ) -> Result<T, Failure> {
        let first = self.requests.fetch_add(1, Ordering::Relaxed);
        let mut result = Err(Failure::Unknown("no server has a kubeconfig".to_owned()));
        for attempt in first..first + ATTEMPTS {
            let (mut servers, call, (sender, receiver)) = (self.endpoints.servers(), call.clone(), mpsc::channel());
            servers.retain(|server| !self.avoided.lock().expect("no holder panics").contains(&server.name));
            let client = servers[attempt % servers.len()].admin.clone();
            if Path::new(&client.kubeconfig()).exists() {
                thread::spawn(move || sender.send(call(&client)));
                result = match receiver.recv_timeout(TIMEOUT) {
                    Err(mpsc::RecvTimeoutError::Timeout) => Err(Failure::Unknown("timed out".to_owned())),
                    received => received.expect("the request does not panic"),
                };
            }
            if !matches!(result, Err(Failure::Unknown(_))) || !self.retries.load(Ordering::Relaxed) {
                break;
            }
            thread::sleep(Duration::from_millis(200) * (attempt - first) as u32);
        }
        result
    }
}
