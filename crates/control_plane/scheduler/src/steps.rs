//! Counts the steps of the scheduler's inner loops, so that tests can bound its complexity without a clock.

/// Records one visit of a node, or one comparison of a rule with a Pod. Does nothing outside tests.
#[inline]
pub fn count() {
    #[cfg(test)]
    STEPS.set(STEPS.get() + 1);
}

#[cfg(test)]
thread_local! {
    static STEPS: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

/// The number of steps that `work` takes on this thread.
#[cfg(test)]
pub fn of(work: impl FnOnce()) -> usize {
    let before = STEPS.get();
    work();
    STEPS.get() - before
}
