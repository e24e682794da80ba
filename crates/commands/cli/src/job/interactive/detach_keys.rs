//! Finds Ctrl-P Ctrl-Q in what the user types.

const CTRL_P: u8 = 0x10;
const CTRL_Q: u8 = 0x11;

/// Holds a Ctrl-P back until the next key.
#[derive(Default)]
pub struct DetachKeys {
    is_holding: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub struct Typed {
    /// What is meant for the container.
    pub keys: Vec<u8>,
    pub detaches: bool,
}

impl DetachKeys {
    pub fn scan(&mut self, typed: &[u8]) -> Typed {
        let mut keys = Vec::with_capacity(typed.len() + 1);
        for &key in typed {
            let was_holding = std::mem::replace(&mut self.is_holding, key == CTRL_P);
            if was_holding && key == CTRL_Q {
                return Typed { keys, detaches: true };
            }
            keys.extend(was_holding.then_some(CTRL_P));
            keys.extend((key != CTRL_P).then_some(key));
        }
        Typed { keys, detaches: false }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sequence_is_found_across_reads_and_all_other_keys_pass() {
        let mut scanner = DetachKeys::default();
        assert_eq!(scanner.scan(b"a\x11\x10b\x10\x10"), Typed { keys: b"a\x11\x10b\x10".to_vec(), detaches: false });
        assert_eq!(scanner.scan(b"\x11rest"), Typed { keys: Vec::new(), detaches: true });
    }
}
