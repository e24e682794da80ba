//! Writes YAML that kubectl and this crate read back unchanged.

use serde_json::Value;

/// The layout of long and multi-line strings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strings {
    /// On one line, with escapes. Line-based tools can edit the result, such as the certificates of a kubeconfig.
    OneLine,
    /// As block scalars (`|` and `>`), where these can hold them.
    Blocks,
}

/// One document that ends with a newline. Strings and keys that YAML 1.1 or 1.2 would read as another type are quoted.
pub fn write(value: &Value, strings: Strings) -> String {
    let options = serde_saphyr::ser_options! { prefer_block_scalars: strings == Strings::Blocks };
    let written = match strings {
        Strings::OneLine => serde_saphyr::to_string_with_options(&Quoted(value), options),
        Strings::Blocks => serde_saphyr::to_string_with_options(value, options),
    };
    written.expect("YAML can represent every JSON value")
}

/// Also quotes whatever resembles a number, such as `0-3`, which keeps the output of commands as scripts know it.
struct Quoted<'a>(&'a Value);

impl serde::Serialize for Quoted<'_> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Value::String(text) if is_ambiguous(text) => serde_saphyr::DoubleQuoted(text).serialize(serializer),
            Value::Array(items) => serializer.collect_seq(items.iter().map(Quoted)),
            Value::Object(fields) => serializer.collect_map(fields.iter().map(|(key, value)| (key, Quoted(value)))),
            other => other.serialize(serializer),
        }
    }
}

fn is_ambiguous(text: &str) -> bool {
    let may_be_number = text.starts_with(|c: char| c.is_ascii_digit() || "+-.".contains(c))
        && text.contains(|c: char| c.is_ascii_digit())
        && text.chars().all(|c| c.is_ascii_hexdigit() || "+-._:xXoO".contains(c));
    may_be_number || ["<<", "="].contains(&text) || text.ends_with([':', ' '])
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;
    use proptest::sample::select;
    use proptest::test_runner::{Config, RngSeed};
    use serde_json::json;

    use super::*;

    /// Plain scalars of other types, and YAML's indicators.
    const WORDS: &str = "yes y N on Off true null ~ 1e3 0o7 0644 0X1f 08 1_ 1_000 .5 -.inf .nan 1:30 2001-01-01 \
        2001-12-14T21:59:43Z << = - --- ... ? : a: a:, # | > ! !a, & * % @ ` ' \" \\ \\' [ ] { } ,";
    const BLANKS: &str = "  \n\n\r\t\0\x1b\x7f\u{85}\u{a0}\u{2028}\u{feff}";

    fn text() -> impl Strategy<Value = String> {
        let word = || select(WORDS.split(' ').collect::<Vec<_>>()).prop_map(str::to_owned);
        let blank = select(BLANKS.chars().collect::<Vec<_>>()).prop_map(String::from);
        prop_oneof![
            word(),
            vec(prop_oneof![word(), blank], 0..6).prop_map(|pieces| pieces.concat()),
            "[-+._:0-9ebxo]{1,6}",
            "[a \n\t#]{0,6}",
            "[a \n\t#]{70,200}",
            "[ab ]{70,200}",
            "[aé ]{1000,1100}",
            "(?s:.{0,8})",
        ]
    }

    fn value() -> impl Strategy<Value = Value> {
        let others = select(vec![json!(null), json!(true), json!(-1), json!(u64::MAX), json!(0.5), json!(1e-7)]);
        prop_oneof![4 => text().prop_map(Value::from), 1 => others].prop_recursive(3, 12, 3, |inner| {
            let members = btree_map(text(), inner.clone(), 0..3).prop_map(Value::from_iter);
            prop_oneof![vec(inner, 0..3).prop_map(Value::from), members]
        })
    }

    fn assert_round_trip(value: &Value) {
        for strings in [Strings::OneLine, Strings::Blocks] {
            let yaml = write(value, strings);
            assert!(yaml.ends_with('\n'), "{yaml:?}");
            assert_eq!(crate::read_one(yaml.as_bytes()).expect(&yaml).value, *value, "{yaml:?}");
        }
    }

    #[test]
    fn strings_stay_strings_in_every_position() {
        let blanks = ["", "\n", "\n\n", " a", "a ", " a\nb", "\n a", "a\n\n", "a\n ", "a\r\n", "\ta\n"];
        for text in WORDS.split(' ').chain(blanks) {
            assert_round_trip(&json!({text: [text, [text], {text: text}], "~last": text}));
        }
    }

    #[test]
    fn only_blocks_span_lines() {
        let value = json!({"key": "k".repeat(200), "script": "a\nb\n"});
        assert_eq!(write(&value, Strings::OneLine), format!("key: {}\nscript: \"a\\nb\\n\"\n", "k".repeat(200)));
        assert_eq!(write(&json!(["0-3"]), Strings::OneLine), "- \"0-3\"\n");
        assert!(write(&value, Strings::Blocks).ends_with("\nscript: |\n  a\n  b\n"));
    }

    proptest! {
        #![proptest_config(Config { cases: 2_000, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::default() })]

        #[test]
        fn any_object_reads_back_unchanged(members in btree_map(text(), value(), 1..3)) {
            assert_round_trip(&Value::from_iter(members));
        }
    }
}
