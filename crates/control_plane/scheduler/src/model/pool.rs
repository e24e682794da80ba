//! Values that many Pods have in common, such as the labels of all Pods of a Job. Each is kept once.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

/// A new ID for a shared value, from 1 up. Unlike an address, it is never reused, and its order is the same in every run.
pub fn next_id() -> usize {
    static NEXT: AtomicUsize = AtomicUsize::new(1);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

/// Found by their encoded form. A value lives as long as a Pod with it is known.
#[derive(Debug)]
pub struct Pool<T> {
    by_form: HashMap<Vec<u8>, Weak<T>>,
    /// Dead entries are swept when the table has doubled since the last sweep.
    sweep_at: usize,
}

impl<T> Default for Pool<T> {
    fn default() -> Self {
        Self { by_form: HashMap::new(), sweep_at: 0 }
    }
}

impl<T> Pool<T> {
    pub fn get(&mut self, form: Vec<u8>, make: impl FnOnce() -> T) -> Arc<T> {
        if let Some(known) = self.by_form.get(&form).and_then(Weak::upgrade) {
            return known;
        }
        if self.by_form.len() >= self.sweep_at.max(64) {
            self.by_form.retain(|_, value| value.strong_count() > 0);
            self.sweep_at = self.by_form.len() * 2;
        }
        let value = Arc::new(make());
        self.by_form.insert(form, Arc::downgrade(&value));
        value
    }
}
