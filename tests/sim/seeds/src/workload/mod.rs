//! The users of the cluster: what they submit, and how they interfere with it.

mod action;
pub mod contention;
mod generate;
pub mod probes;
mod receiver;
pub mod repairs;
pub mod retirement;
mod settle;
mod user;
mod views;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};

pub use action::Action;
pub use generate::generate;
use receiver::Receiver;
use user::User;

use crate::endpoints::Endpoints;
use crate::record::{Event, Journal};

pub struct Workload {
    user: Arc<User>,
    actions: Mutex<Vec<JoinHandle<()>>>,
    has_webhook: AtomicBool,
}

impl Workload {
    pub fn start(endpoints: Endpoints, journal: Journal) -> Workload {
        let receiver = Receiver::start(journal.clone());
        let user =
            User { endpoints, journal, receiver, requests: 0.into(), retries: true.into(), avoided: Mutex::default() };
        user.perform(&Action::Create(vec![generate::manifest("Namespace", "", generate::TEAM, serde_json::json!({}))]));
        Workload { user: Arc::new(user), actions: Mutex::default(), has_webhook: false.into() }
    }

    pub fn prepare_probes(&self) {
        self.user.try_perform(&probes::setup()).expect("no fault has begun");
    }

    /// Returns at once, so that an unreachable server does not delay later actions. The outcome goes to the journal.
    pub fn perform(&self, action: &Action) {
        self.has_webhook.fetch_or(matches!(action, Action::AddWebhook(..)), Ordering::Relaxed);
        let (user, action) = (self.user.clone(), action.clone());
        self.actions.lock().expect("no holder panics").push(thread::spawn(move || user.perform(&action)));
    }

    /// Lets all work end, and returns whether it has. All servers but the `faulty` ones must be healthy.
    pub fn settle(&self, faulty: Vec<String>) -> bool {
        let is_under_fault = !faulty.is_empty();
        *self.user.avoided.lock().expect("no holder panics") = faulty;
        self.user.retries.store(false, Ordering::Relaxed);
        for action in self.actions.lock().expect("no holder panics").drain(..) {
            action.join().expect("the action does not panic");
        }
        self.user.receiver.respond_with(200);
        settle::settle(&self.user, self.has_webhook.load(Ordering::Relaxed), is_under_fault)
    }

    /// Follows the grid's advice until no run is outdated, and returns whether all work has ended again.
    pub fn renew_all(&self) -> bool {
        let mut outcome = String::new();
        for _ in repairs::STEPS {
            outcome = match repairs::read_grid(&self.user) {
                Ok(commands) if commands.is_empty() => return true,
                // Shrinking has dropped the CronJobs.
                Err(user::Failure::Rejected(_)) => return true,
                Ok(commands) => format!("{:?}", Vec::from_iter(commands.iter().map(|it| (it, self.user.command(it))))),
                Err(failure) => failure.to_string(),
            };
            if !self.settle(Vec::new()) {
                return false;
            }
        }
        let problem = format!("the advised commands leave runs outdated: {outcome}");
        self.user.journal.add(Event::Broken { machine: "the user".to_owned(), problem });
        true
    }

    /// All work must have ended.
    pub fn read_verdicts(&self) {
        self.user.retries.store(true, Ordering::Relaxed);
        if let Err(failure) = views::read(&self.user) {
            let problem = format!("cannot read the verdicts: {failure}");
            self.user.journal.add(Event::Broken { machine: "the user".to_owned(), problem });
        }
    }
}
