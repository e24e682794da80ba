//! Shows a transfer on stderr: a bar on a terminal, otherwise one line every ten seconds.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use transfer::{OnProgress, Progress};

const LINE_INTERVAL: Duration = Duration::from_secs(10);

/// The bar disappears with the last clone.
#[derive(Clone)]
pub struct Meter {
    bar: ProgressBar,
    label: String,
    last_line: Arc<Mutex<Instant>>,
}

impl Meter {
    pub fn new(label: &str, total: Option<u64>) -> Meter {
        let template = if total.is_some() { "{prefix} [{bar:20}] {wide_msg}" } else { "{prefix} {wide_msg}" };
        let bar = total
            .map_or_else(ProgressBar::no_length, ProgressBar::new)
            .with_style(ProgressStyle::with_template(template).expect("a valid template").progress_chars("=> "))
            .with_prefix(api::text::printable(label).into_owned())
            .with_finish(ProgressFinish::AndClear);
        Meter { label: bar.prefix(), bar, last_line: Arc::new(Mutex::new(Instant::now())) }
    }

    pub fn advance(&self, bytes: u64) {
        self.show(bytes, None);
    }

    pub fn finish(&self) {
        self.bar.finish_and_clear();
    }

    /// Adds one transfer to the meter. With `sets_total`, it is the only one.
    pub fn follow(&self, sets_total: bool) -> OnProgress {
        let (meter, counted) = (self.clone(), std::sync::atomic::AtomicU64::new(0));
        Arc::new(move |Progress { done, total, retrying }| {
            if sets_total && total > 0 {
                meter.bar.set_length(total);
            }
            meter.show(
                done.saturating_sub(counted.fetch_max(done, std::sync::atomic::Ordering::Relaxed)),
                retrying.as_deref(),
            );
        })
    }

    fn show(&self, more: u64, retrying: Option<&str>) {
        let bar = &self.bar;
        bar.inc(more);
        let text = describe(bar.position(), bar.length(), bar.per_sec() as u64, retrying);
        let mut last_line = self.last_line.lock().unwrap_or_else(PoisonError::into_inner);
        // The bar cuts a cause off at the terminal's width.
        if (bar.is_hidden() || retrying.is_some()) && last_line.elapsed() >= LINE_INTERVAL {
            *last_line = Instant::now();
            bar.suspend(|| eprintln!("{}: {text}", self.label));
        }
        bar.set_message(text);
    }
}

fn describe(done: u64, total: Option<u64>, rate: u64, retrying: Option<&str>) -> String {
    let amount = size(done) + &total.map(|total| format!(" of {}", size(total))).unwrap_or_default();
    if let Some(cause) = retrying {
        return format!("{amount}, retrying: {}", api::text::printable(cause));
    }
    match total.and_then(|total| total.saturating_sub(done).checked_div(rate)) {
        Some(left) => {
            format!("{amount}, {}/s, {} left", size(rate), pacing::duration::format(Duration::from_secs(left)))
        }
        None => format!("{amount}, {}/s", size(rate)),
    }
}

/// Such as `1.5 MiB`.
pub fn size(bytes: u64) -> String {
    match (bytes.max(1).ilog2() / 10).min(4) as usize {
        0 => format!("{bytes} B"),
        power => format!("{:.1} {}iB", bytes as f64 / (1_u64 << (10 * power)) as f64, &"KMGT"[power - 1..power]),
    }
}

/// Such as `1 file` or `2 files`.
pub fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_bytes_rate_and_remaining_time() {
        assert_eq!(describe(3 << 19, Some(6 << 20), 1 << 19, None), "1.5 MiB of 6.0 MiB, 512.0 KiB/s, 9s left");
        assert_eq!(describe(0, Some(1023), 0, None), "0 B of 1023 B, 0 B/s");
        assert_eq!(describe(1 << 30, None, 7, Some("the disk is full")), "1.0 GiB, retrying: the disk is full");
    }
}
