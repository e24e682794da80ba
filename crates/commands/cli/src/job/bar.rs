//! A Job's progress as a bar, for `job watch` and `job run`.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};

use super::progress::Progress;

/// A bar that is hidden until it gets a draw target, so that its first frame is complete.
pub fn new(prefix: String, progress: &Progress) -> ProgressBar {
    let style = ProgressStyle::with_template("{prefix} {bar:40.green} {pos}/{len}   {msg} {elapsed}")
        .unwrap_or_else(|_| ProgressStyle::default_bar());
    let bar = ProgressBar::hidden().with_style(style.progress_chars("█▉▊▋▌▍▎▏ ")).with_prefix(prefix);
    update(&bar, progress);
    bar
}

/// Draws it now, and then every second.
pub fn start(bar: &ProgressBar) {
    bar.tick();
    bar.enable_steady_tick(Duration::from_secs(1));
}

pub fn update(bar: &ProgressBar, progress: &Progress) {
    let Progress { running, succeeded, failed, message, .. } = progress;
    let state = progress.word();
    bar.set_length(u64::try_from(progress.wanted).unwrap_or(0));
    bar.set_position(u64::try_from(*succeeded).unwrap_or(0));
    let why = if message.is_empty() { String::new() } else { format!("; {message}") };
    bar.set_message(format!("{state}: running {running}, succeeded {succeeded}, failed {failed}{why}"));
}
