//! `$(NAME)` in commands, arguments and values of variables: replaced where NAME is defined, else left as it stands; `$$` is a
//! dollar sign that begins nothing, so `$$(NAME)` is `$(NAME)`.

/// The kernel starts no program with an argument or variable that is longer: 128 KiB with the NUL that ends it.
pub const TEXT_BYTES_MAX: usize = (128 << 10) - 1;

/// Expands by Kubernetes' rules. `None`: the result would be too long. It is never built then, for ten variables that each name
/// the one before ten times would be gigabytes.
pub fn expand<'a>(text: &str, value_of: impl Fn(&str) -> Option<&'a str>) -> Option<String> {
    let mut out = String::new();
    let mut rest = text;
    while let Some(dollar) = rest.find('$') {
        out.push_str(&rest[..dollar]);
        rest = &rest[dollar + 1..];
        if let Some(after) = rest.strip_prefix('$') {
            out.push('$');
            rest = after;
            continue;
        }
        let reference = rest.strip_prefix('(').and_then(|inner| inner.split_once(')'));
        match reference {
            Some((name, after)) => {
                match value_of(name) {
                    Some(value) => out.push_str(value),
                    None => out.extend(["$(", name, ")"]),
                }
                if out.len() > TEXT_BYTES_MAX {
                    return None;
                }
                rest = after;
            }
            None => out.push('$'),
        }
    }
    out.push_str(rest);
    (out.len() <= TEXT_BYTES_MAX).then_some(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn follows_kubernetes_table() {
        let value_of = |name: &str| match name {
            "A" => Some("1"),
            "EMPTY" => Some(""),
            "B" => Some("$(A)"),
            _ => None,
        };
        for (text, expanded) in [
            ("$(A)", "1"),
            ("x$(A)$(A)y", "x11y"),
            ("$(NONE)", "$(NONE)"),
            ("$$(A)", "$(A)"),
            ("$$$(A)", "$1"),
            ("$$$$(A)", "$$(A)"),
            ("$(B)", "$(A)"),
            ("[$(EMPTY)]", "[]"),
            ("$A ${A} $", "$A ${A} $"),
            ("$(A", "$(A"),
            ("a$(", "a$("),
            ("$()", "$()"),
        ] {
            assert_eq!(expand(text, value_of).as_deref(), Some(expanded), "{text}");
        }
    }

    #[test]
    fn what_no_program_can_be_given_is_not_built() {
        let value = "x".repeat(TEXT_BYTES_MAX / 2);
        let of = |text: &str| expand(text, |_| Some(&value)).map(|text| text.len());
        assert_eq!(of("$(A)$(A)."), Some(TEXT_BYTES_MAX));
        assert_eq!((of("$(A)$(A).."), of("..$(A)$(A)"), of(&"$(A)".repeat(100_000))), (None, None, None));
    }
}
