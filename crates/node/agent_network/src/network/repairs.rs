//! What one pass has restored after another program removed or changed it.

use std::fmt::Display;

/// A message names at most this many items.
const NAMED_MAX: usize = 8;

#[derive(Debug, Default)]
pub struct Repairs(Vec<String>);

impl Repairs {
    /// `item` completes "restored ...".
    pub fn add(&mut self, item: impl Display) {
        self.0.push(item.to_string());
    }

    pub fn message(&self) -> Option<String> {
        let named = self.0.chunks(NAMED_MAX).next()?;
        let more = match self.0.len() - named.len() {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        Some(format!(
            "restored {}{more}, which another program had removed or changed; Pods may have lost traffic meanwhile. If this \
             repeats, make the host's network manager ignore the links rmvxlan and rmpod* and routes that are not its own",
            named.join(", ")
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_bounded() {
        let mut repairs = Repairs::default();
        assert_eq!(repairs.message(), None);
        (0..5000).for_each(|item| repairs.add(item));
        assert!(repairs.message().unwrap().starts_with("restored 0, 1, 2, 3, 4, 5, 6, 7 and 4992 more, which"));
    }
}
