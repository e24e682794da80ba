//! How `job watch` shows progress: bars on a terminal, and a line for each change elsewhere.

use std::io::IsTerminal;

use api::job_state::JobState;
use client::Client;
use indicatif::{MultiProgress, ProgressBar, ProgressDrawTarget};
use proto::batch_v1::Job;

use crate::job::bar;
use crate::job::progress::Progress;

/// More Jobs than this get lines, because their bars would not fit on a screen.
const BARS_MAX: usize = 20;

struct Row {
    label: String,
    bar: Option<ProgressBar>,
    /// The latest progress as text. Unchanged progress prints nothing.
    line: String,
}

/// Has no rows if it is disabled.
pub struct Display(Vec<Row>);

impl Display {
    pub fn new(jobs: Vec<(String, &Progress)>, is_enabled: bool) -> Display {
        if !is_enabled {
            return Display(Vec::new());
        }
        let has_bars = std::io::stdout().is_terminal() && jobs.len() <= BARS_MAX;
        let bars = has_bars.then(|| MultiProgress::with_draw_target(ProgressDrawTarget::stdout()));
        let width = jobs.iter().map(|(label, _)| label.len()).max().unwrap_or(0);
        let row = |(label, progress): (String, &Progress)| {
            let bar =
                bars.as_ref().map(|bars| bars.add(bar::new(format!("{label:width$}"), progress))).inspect(bar::start);
            Row { label, bar, line: String::new() }
        };
        Display(jobs.into_iter().map(row).collect())
    }

    pub fn show(&mut self, index: usize, progress: &Progress) {
        let Some(row) = self.0.get_mut(index) else { return };
        let line = progress.line(&row.label);
        if line == row.line {
            return;
        }
        match &row.bar {
            Some(shown) => bar::update(shown, progress),
            None => println!("{line}"),
        }
        row.line = line;
    }

    /// `jobs` are those of the rows.
    pub fn show_time_left<'a>(&self, client: &Client, jobs: impl Iterator<Item = &'a Job>) {
        for (row, job) in self.0.iter().zip(jobs).filter(|(_, job)| !JobState::of(job).is_finished()) {
            row.bar.iter().for_each(|shown| bar::show_time_left(shown, client, job));
        }
    }

    /// Leaves the bars as they are.
    pub fn close(&self) {
        self.0.iter().filter_map(|row| row.bar.as_ref()).for_each(ProgressBar::abandon);
    }
}
