//! The examples at the end of a help text.

const HEADINGS: [&str; 2] = ["Examples:", "Example:"];

/// The rest of `text`, from the heading of its examples.
pub fn of(text: &str) -> Option<&str> {
    HEADINGS.iter().find_map(|heading| text.find(heading)).map(|start| &text[start..])
}

/// `rendered` with the examples as `source` has them. A command that clap has wrapped cannot be pasted.
pub fn unwrapped(rendered: &str, source: &str) -> String {
    match (of(rendered), of(source)) {
        (Some(wrapped), Some(original)) => format!("{}{original}", &rendered[..rendered.len() - wrapped.len()]),
        _ => rendered.to_owned(),
    }
}
