//! The progress bar that stays below all other output of an attached command.

use std::sync::OnceLock;

use indicatif::ProgressBar;

static BAR: OnceLock<ProgressBar> = OnceLock::new();

/// A command has at most one.
pub fn install(bar: ProgressBar) {
    BAR.set(bar).ok();
}

/// The bar, while it is on the screen.
pub fn current() -> Option<&'static ProgressBar> {
    BAR.get().filter(|bar| !bar.is_finished() && !bar.is_hidden())
}

pub fn clear() {
    current().into_iter().for_each(ProgressBar::finish_and_clear);
}

/// Runs `print`, which must write whole lines, with the bar out of the way.
pub fn above<T>(print: impl FnOnce() -> T) -> T {
    match current() {
        Some(bar) => bar.suspend(print),
        None => print(),
    }
}
