//! The part of a list that is on screen.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::params::Params;

pub(super) struct Window<T> {
    pub rows: Vec<T>,
    total: usize,
    from: usize,
    counts: BTreeMap<&'static str, usize>,
}

impl<T> Window<T> {
    /// Counts `items` by state, applies the `state` filter, and sorts only the rows that were requested. `order` must be
    /// total, or rows would change places between updates.
    pub fn of(
        mut items: Vec<T>,
        params: &Params,
        state: impl Fn(&T) -> &'static str,
        order: impl Fn(&T, &T) -> Ordering,
    ) -> Window<T> {
        let mut counts = BTreeMap::new();
        items.retain(|item| {
            let state = state(item);
            *counts.entry(state).or_default() += 1;
            params.states.is_empty() || params.states.iter().any(|wanted| wanted == state)
        });
        let total = items.len();
        let (from, end) = (params.from.min(total), (params.from + params.rows).min(total));
        if end < total {
            items.select_nth_unstable_by(end, &order);
            items.truncate(end);
        }
        if 0 < from && from < end {
            items.select_nth_unstable_by(from, &order);
        }
        let mut rows = items.split_off(from);
        rows.sort_unstable_by(&order);
        Window { rows, total, from, counts }
    }

    pub fn to_json(&self, rows: Vec<Value>) -> Value {
        json!({"total": self.total, "from": self.from, "rows": Value::Array(rows), "counts": self.counts})
    }
}

#[cfg(test)]
mod tests {
    use super::super::params;
    use super::*;

    fn window(query: &str) -> Window<u32> {
        let shuffled = (0..101).map(|n| n * 37 % 101).collect();
        let state = |n: &u32| if n.is_multiple_of(10) { "failed" } else { "succeeded" };
        Window::of(shuffled, &params::of(query).unwrap(), state, u32::cmp)
    }

    #[test]
    fn every_window_is_a_slice_of_the_sorted_list() {
        for (from, rows) in (0..110).flat_map(|from| [0, 1, 7, 200].map(|rows| (from, rows))) {
            let expected: Vec<u32> = (0..101).skip(from).take(rows).collect();
            assert_eq!(window(&format!("from={from}&rows={rows}")).rows, expected);
        }
    }

    #[test]
    fn counts_ignore_the_state_filter() {
        let failed = window("state=failed&from=9");
        assert_eq!((failed.total, &failed.rows[..]), (11, &[90, 100][..]));
        assert_eq!(failed.counts, BTreeMap::from([("failed", 11), ("succeeded", 90)]));
    }
}
