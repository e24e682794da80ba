//! A Job's progress as a bar, for `job watch` and `job run`.

use std::time::Duration;

use api::job_state::JobState;
use api::meta::Object;
use api::tasks::pace;
use client::Client;
use indicatif::{ProgressBar, ProgressStyle};
use proto::batch_v1::Job;

use super::progress::Progress;

const ESTIMATE_EVERY: Duration = Duration::from_secs(5);

fn style(time_left: Option<String>) -> ProgressStyle {
    let left = time_left.map(|left| format!("{left} left   ")).unwrap_or_default();
    let template = ["{prefix} {bar:40.green} {pos}/{len}   ", &left, "{msg} {elapsed}"].concat();
    ProgressStyle::with_template(&template).unwrap_or_else(|_| ProgressStyle::default_bar()).progress_chars("█▉▊▋▌▍▎▏ ")
}

/// A bar that is hidden until it gets a draw target, so that its first frame is complete.
pub fn new(prefix: String, progress: &Progress) -> ProgressBar {
    let bar = ProgressBar::hidden().with_style(style(None)).with_prefix(prefix);
    update(&bar, progress);
    bar
}

/// Draws it now, and then every second.
pub fn start(bar: &ProgressBar) {
    bar.tick();
    bar.enable_steady_tick(Duration::from_secs(1));
}

/// Shows the server's estimate of the time left until the bar is finished.
pub fn show_time_left(bar: &ProgressBar, client: &Client, job: &Job) {
    let bar = bar.clone();
    let client = client.clone();
    let [namespace, name, uid] = [job.namespace(), job.name(), job.uid()].map(str::to_owned);
    threads::spawn(async move {
        let is_open = |bar: &ProgressBar| !bar.is_finished() && Some(bar.position()) < bar.length();
        while is_open(&bar) {
            if bar.position() < pace::SUCCESSES_MIN as u64 {
                tokio::time::sleep(ESTIMATE_EVERY / 5).await;
                continue;
            }
            let estimate = client.task_pace(&namespace, &name, &uid).await.unwrap_or_default();
            bar.set_style(style(pace::time_left(&estimate).filter(|_| is_open(&bar))));
            tokio::time::sleep(ESTIMATE_EVERY).await;
        }
    });
}

pub fn update(bar: &ProgressBar, progress: &Progress) {
    if progress.state != JobState::Running {
        bar.set_style(style(None));
    }
    let Progress { running, succeeded, failed, message, .. } = progress;
    let state = progress.word();
    bar.set_length(u64::try_from(progress.wanted).unwrap_or(0));
    bar.set_position(u64::try_from(*succeeded).unwrap_or(0));
    let why = if message.is_empty() { String::new() } else { format!("; {message}") };
    bar.set_message(format!("{state}: running {running}, succeeded {succeeded}, failed {failed}{why}"));
}
