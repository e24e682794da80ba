//! Errors of a command that handles several objects. Like kubectl, it reports each one and continues.

use exit_code::Failure;

/// Holds the exit code for the errors that have been reported.
#[derive(Default)]
pub struct Failures(Option<Failure>);

impl Failures {
    /// Prints an error that concerns one object, and returns `None` for it.
    ///
    /// # Errors
    /// Only those that concern all other objects too: no server, or no stdout (an empty message).
    pub fn check<T>(&mut self, result: Result<T, impl Into<Failure>>) -> Result<Option<T>, Failure> {
        let failure: Failure = match result {
            Ok(value) => return Ok(Some(value)),
            Err(error) => error.into(),
        };
        let silent = match &failure {
            Failure::Failed(message) if !message.is_empty() => Failure::Failed(String::new()),
            Failure::Usage(_) => Failure::Usage(String::new()),
            Failure::Denied(_) => Failure::Denied(String::new()),
            _ => return Err(failure),
        };
        if matches!(self.0, None | Some(Failure::Failed(_))) {
            self.0 = Some(silent);
        }
        let _code = failure.exit();
        Ok(None)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    pub fn finish(self) -> Result<(), Failure> {
        self.0.map_or(Ok(()), Err)
    }
}
