//! An exponentially decaying average of a share that changes in steps.

use api::time::Instant;

const BILLION: f64 = 1e9;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Average {
    /// The share since `since`. `None` for a stored average, of which the next share is taken to have held since then.
    current: Option<f64>,
    before: f64,
    pub since: Option<Instant>,
}

impl Average {
    pub fn restored(billionths: i64, since: Option<Instant>) -> Average {
        Average { current: None, before: billionths.max(0) as f64 / BILLION, since }
    }

    pub fn billionths(&self, at: Instant, half_life: f64) -> i64 {
        (self.at(at, half_life) * BILLION) as i64
    }

    pub fn current(&self) -> f64 {
        self.current.unwrap_or_default()
    }

    /// `half_life` is in seconds.
    pub fn at(&self, now: Instant, half_life: f64) -> f64 {
        let seconds = self.since.map_or(0.0, |since| (now - since).as_seconds_f64().max(0.0));
        self.current() + (self.before - self.current()) * (-seconds / half_life).exp2()
    }

    pub fn set(&mut self, share: f64, now: Instant, half_life: f64) {
        if self.since.is_some() {
            self.current.get_or_insert(share);
        }
        if self.current() != share {
            *self = Average { current: Some(share), before: self.at(now, half_life), since: Some(now) };
        }
    }
}
