//! The part of a list that is on screen.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use serde::Serialize;

use super::contract::{responses, word};
use super::params::Params;

responses!(
    pub(super) struct Window<Row, State> {
        /// The number of rows that match all filters.
        pub total: usize,
        /// The position of the first row.
        pub from: usize,
        pub rows: Vec<Row>,
        /// The number of rows in each state, with every filter but `state` applied. A missing state has none.
        pub counts: BTreeMap<State, usize>,
    }
);

impl<T, State: Copy + Ord + Serialize> Window<T, State> {
    /// Counts `items` by state, applies the `state` filter, and sorts only the rows that were requested. `order` must be
    /// total, or rows would change places between updates.
    pub fn of(
        mut items: Vec<T>,
        params: &Params,
        state: impl Fn(&T) -> State,
        order: impl Fn(&T, &T) -> Ordering,
    ) -> Self {
        let mut counts: BTreeMap<State, usize> = BTreeMap::new();
        items.iter().for_each(|item| *counts.entry(state(item)).or_default() += 1);
        if !params.states.is_empty() {
            let wanted: Vec<State> = counts.keys().copied().filter(|one| params.states.contains(&word(one))).collect();
            items.retain(|item| wanted.contains(&state(item)));
        }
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

    pub fn map<Row>(self, row: impl FnMut(T) -> Row) -> Window<Row, State> {
        Window {
            total: self.total,
            from: self.from,
            rows: self.rows.into_iter().map(row).collect(),
            counts: self.counts,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::params;
    use super::*;

    fn window(query: &str) -> Window<u32, &'static str> {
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
