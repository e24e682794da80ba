//! Files from which a variable's value is taken (`fileKeyRef`): lines `NAME='value'`. A value may go over several lines, and means what it
//! says: nothing in it is replaced.

/// The value of `name`; `None`: the file does not have it. Errors say what is no such line.
pub fn value(text: &str, name: &str) -> Result<Option<String>, String> {
    let mut rest = text;
    while !rest.is_empty() {
        let line = text[..text.len() - rest.len()].matches('\n').count() + 1;
        let wrong = |why: &str| format!("invalid environment variable format at line {line}: {why}");
        rest = rest.trim_start_matches([' ', '\t']);
        let (first, after) = rest.split_once('\n').unwrap_or((rest, ""));
        if first.trim_end().is_empty() || first.starts_with('#') {
            rest = after;
            continue;
        }
        let (key, said) =
            rest.split_once('=').filter(|(key, _)| !key.contains('\n')).ok_or_else(|| wrong("missing '='"))?;
        if key.is_empty() || key.ends_with([' ', '\t']) {
            return Err(wrong("expected a variable name directly before '='"));
        }
        let (value, after) = match said.strip_prefix('\'') {
            Some(quoted) => quoted.split_once('\'').ok_or_else(|| wrong("unclosed single quote"))?,
            None if said.is_empty() || said.starts_with([' ', '\t', '\n', '\r']) => ("", said),
            None => return Err(wrong("the value must be enclosed in single quotes")),
        };
        if key == name {
            return Ok(Some(value.to_owned()));
        }
        rest = after.split_once('\n').map_or("", |(_, next)| next);
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_what_stands_in_its_quotes() {
        let text = "# first\n\n A='1' # one\nB='two\n$A lines'\nC=\nD='x'";
        let of = |name| value(text, name).unwrap();
        assert_eq!((of("A").as_deref(), of("B").as_deref()), (Some("1"), Some("two\n$A lines")));
        assert_eq!((of("C").as_deref(), of("D").as_deref(), of("E")), (Some(""), Some("x"), None));
        for (text, why) in [
            ("\nA", "at line 2: missing '='"),
            ("A ='1'", "directly before"),
            ("A=1", "in single quotes"),
            ("A='1", "unclosed"),
        ] {
            assert!(value(text, "A").unwrap_err().contains(why), "{text}");
        }
    }
}
