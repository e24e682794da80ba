//! Delta debugging: drops ever smaller chunks of a plan's steps while the failure remains.

/// Returns the indices of the steps that remain after at most `max_runs` calls of `fails`.
pub fn shrink(steps: usize, mut max_runs: usize, mut fails: impl FnMut(&[usize]) -> bool) -> Vec<usize> {
    let (mut kept, mut chunk) = (Vec::from_iter(0..steps), steps);
    loop {
        chunk = chunk.min(kept.len()).div_ceil(2);
        // From the end, because dropping a step changes the thread schedule of everything after it.
        let mut end = kept.len();
        while end > 0 && max_runs > 0 {
            let start = end.saturating_sub(chunk);
            let candidate = [&kept[..start], &kept[end..]].concat();
            if fails(&candidate) {
                kept = candidate;
            }
            (end, max_runs) = (start, max_runs - 1);
        }
        if chunk <= 1 {
            return kept;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_only_the_steps_that_the_failure_needs() {
        for needed in [&[][..], &[0], &[59], &[3, 4, 41]] {
            assert_eq!(shrink(60, 40, |kept| needed.iter().all(|step| kept.contains(step))), needed);
        }
    }

    #[test]
    fn returns_a_failing_plan_when_the_runs_are_used_up() {
        let mut runs = 0;
        let kept = shrink(60, 3, |kept| {
            runs += 1;
            kept.contains(&7)
        });
        assert_eq!((runs, kept), (3, Vec::from_iter(0..15)));
    }
}
