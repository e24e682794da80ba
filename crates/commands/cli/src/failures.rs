//! Errors of a command that handles several objects. Like kubectl, it reports each one and continues.

use exit_code::Failure;

/// Holds the exit code for the errors that have been reported.
#[derive(Default)]
pub struct Failures(Option<Failure>);

impl Failures {
    /// Prints an error that concerns one object, and returns `None` for it.
    ///
    /// # Errors
    /// Only those that concern all other objects too: no server, or no stdout.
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

    /// For a command that starts or interrupts work. A name that does not exist may be a misplaced argument, so such a
    /// command looks up all names first, and stops here if one has failed. `found`: the objects that do exist.
    pub fn all_or_nothing<T>(self, found: Vec<T>, effect: &str) -> Result<Vec<T>, Failure> {
        if !self.is_empty() && !found.is_empty() {
            eprintln!("{effect}");
        }
        self.finish().map(|()| found)
    }

    pub fn finish(self) -> Result<(), Failure> {
        self.0.map_or(Ok(()), Err)
    }
}
