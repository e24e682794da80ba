//! Refuses a retry that a Service would no longer select.

use api::kind::Kind;
use api::meta::Object;
use api::retry::services;
use api::status;
use proto::batch_v1::Job;
use proto::core_v1::Service;

use crate::registry::runs::all;
use crate::registry::{Registry, StatusError};

impl Registry {
    /// Returns the warnings for the `retries` of the `repeated` attempts.
    ///
    /// # Errors
    /// 409 if a Service selects one of those attempts by its name, unless the retry `is_forced`.
    pub(super) fn check_services(
        &self,
        repeated: &[&Job],
        retries: &[Job],
        is_forced: bool,
    ) -> Result<Vec<String>, StatusError> {
        let Some(first) = repeated.first() else { return Ok(Vec::new()) };
        let existing: Vec<Service> = all(&self.caches, first.namespace()).collect();
        let mut warnings = Vec::new();
        for (previous, retry) in repeated.iter().zip(retries) {
            match services::stranded(previous, retry, &existing) {
                Some(stranded) if is_forced => warnings.push(stranded.to_string()),
                Some(stranded) => {
                    let cause = format!(
                        "{stranded}; change the Service's selector, delete the Job and submit it again, or use \
                         `raftsman job retry --force`"
                    );
                    return Err(status::conflict(Job::INFO, previous.name(), &cause));
                }
                None => warnings.extend(services::renamed_hosts(previous, retry)),
            }
        }
        Ok(warnings)
    }
}
