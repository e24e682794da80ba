//! How `job watch` shows progress: bars on a terminal, and a line for each change elsewhere.

use std::io::IsTerminal;
use std::time::Duration;

use indicatif::{MultiProgress, ProgressBar, ProgressDrawTarget, ProgressStyle};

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
    pub fn new(labels: Vec<String>, is_enabled: bool) -> Display {
        if !is_enabled {
            return Display(Vec::new());
        }
        let has_bars = std::io::stdout().is_terminal() && labels.len() <= BARS_MAX;
        let bars = has_bars.then(|| MultiProgress::with_draw_target(ProgressDrawTarget::stdout()));
        let width = labels.iter().map(String::len).max().unwrap_or(0);
        let row = |label: String| {
            let bar = bars.as_ref().map(|bars| add_bar(bars, format!("{label:width$}")));
            Row { label, bar, line: String::new() }
        };
        Display(labels.into_iter().map(row).collect())
    }

    pub fn show(&mut self, index: usize, progress: &Progress) {
        let Some(row) = self.0.get_mut(index) else { return };
        let line = progress.line(&row.label);
        if line == row.line {
            return;
        }
        match &row.bar {
            Some(bar) => {
                let Progress { running, succeeded, failed, message, .. } = progress;
                let state = progress.state.word();
                bar.set_length(u64::try_from(progress.wanted).unwrap_or(0));
                bar.set_position(u64::try_from(*succeeded).unwrap_or(0));
                let why = if message.is_empty() { String::new() } else { format!("; {message}") };
                bar.set_message(format!("{state}: running {running}, succeeded {succeeded}, failed {failed}{why}"));
            }
            None => println!("{line}"),
        }
        row.line = line;
    }

    /// Leaves the bars as they are.
    pub fn close(&self) {
        self.0.iter().filter_map(|row| row.bar.as_ref()).for_each(ProgressBar::abandon);
    }
}

fn add_bar(bars: &MultiProgress, prefix: String) -> ProgressBar {
    let style = ProgressStyle::with_template("{prefix} {bar:40.green} {pos}/{len}   {msg} {elapsed}")
        .unwrap_or_else(|_| ProgressStyle::default_bar());
    let bar = bars.add(ProgressBar::new(1));
    bar.set_style(style.progress_chars("█▉▊▋▌▍▎▏ "));
    bar.set_prefix(prefix);
    bar.enable_steady_tick(Duration::from_secs(1));
    bar
}
