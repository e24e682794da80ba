//! When the container must stop running because its node has heard nothing from the control plane for too long; `api::silence` says why. The shim
//! learns of the agent's renewals from a file, so it needs no agent for this.

use shim::renewal::Renewal;
use shim::spec::Silence;

const NS_PER_MS: u64 = 1_000_000;

/// The rule that a container is held to, with the last renewal that could be read.
pub struct Deadline<'a> {
    silence: &'a Silence,
    renewal: Renewal,
}

impl<'a> Deadline<'a> {
    pub fn new(silence: &'a Silence) -> Deadline<'a> {
        Deadline { silence, renewal: Renewal::default() }
    }

    /// When the container must be frozen or over, on the boot clock. A file that can't be read changes nothing: it can neither prolong a
    /// life nor cut it short.
    pub fn at(&mut self) -> u64 {
        if let Some(renewal) = Renewal::read(&self.silence.lease) {
            self.renewal = renewal;
        }
        self.renewal.sent_ns.saturating_add(self.silence.after_ms.saturating_mul(NS_PER_MS))
    }

    /// How long before [`Deadline::at`] the container gets its stop signal.
    pub fn grace_ns(&self) -> u64 {
        self.silence.grace_ms.saturating_mul(NS_PER_MS)
    }

    /// Whether the Lease is valid, and has not lapsed since the agent decided in `tenure`. An order may be read late.
    pub fn permits_thaw(&mut self, tenure: u64, now_ns: u64) -> bool {
        now_ns < self.at() && self.renewal.tenure == tenure
    }

    /// Whether the container may begin now; the error says why not.
    pub fn permits_start(&mut self, now_ns: u64) -> Result<(), String> {
        if now_ns >= self.at().saturating_sub(self.grace_ns()) {
            return Err(format!(
                "the node's lease was not renewed for {} s, so the container was not started",
                self.silence.after_ms.saturating_sub(self.silence.grace_ms) / 1000
            ));
        }
        // Renewals have lapsed since the agent decided, and the control plane may have given the Pod up meanwhile.
        if self.silence.tenure.is_some_and(|tenure| tenure != self.renewal.tenure) {
            return Err("the node was cut off from the control plane while the container was starting".to_owned());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const S: u64 = 1_000_000_000;

    fn silence(name: &str, text: &str) -> Silence {
        let lease = std::env::temp_dir().join(format!("raftsman-shim-silence-{}-{name}", std::process::id()));
        fs::write(&lease, text).unwrap();
        Silence { lease, after_ms: 20_000, grace_ms: 0, tenure: Some(7), freezing: None }
    }

    #[test]
    fn a_renewal_moves_the_deadline_and_rubbish_does_not() {
        let silence = silence("moves", "100000000000 boot 7\n");
        let mut deadline = Deadline::new(&silence);
        assert_eq!(deadline.at(), 120 * S);
        fs::write(&silence.lease, "105000000000 boot 7\n").unwrap();
        assert_eq!(deadline.at(), 125 * S);
        fs::write(&silence.lease, "900000000000 boot 7 105000000000 7\n").unwrap();
        assert_eq!(deadline.at(), 125 * S);
        fs::remove_file(&silence.lease).unwrap();
        assert_eq!(deadline.at(), 125 * S);
    }

    #[test]
    fn what_was_never_renewed_never_begins() {
        let silence =
            Silence { lease: "/no/such/lease".into(), after_ms: 20_000, grace_ms: 0, tenure: None, freezing: None };
        assert!(Deadline::new(&silence).permits_start(20 * S).is_err());
    }

    #[test]
    fn a_start_is_refused_after_the_deadline_and_in_another_tenure() {
        let silence = silence("refused", "100000000000 boot 7\n");
        assert_eq!(Deadline::new(&silence).permits_start(119 * S), Ok(()));
        assert!(Deadline::new(&silence).permits_start(120 * S).unwrap_err().contains("not renewed for 20 s"));
        fs::write(&silence.lease, "300000000000 boot 300000000000\n").unwrap();
        assert!(Deadline::new(&silence).permits_start(301 * S).unwrap_err().contains("cut off"));
        fs::remove_file(&silence.lease).unwrap();
    }
}
