//! Splits a text at its document markers and reads each section as JSON or YAML.

use crate::error::{Error, Position};
use crate::scalar::Scalars;
use crate::tree::{Copied, Parsed, Tree};
use crate::{json, yaml};

/// The documents that are not empty.
pub fn parse(text: &str, scalars: Scalars) -> Result<Vec<Parsed>, Error> {
    let mut documents = Vec::new();
    let mut copied = Copied::default();
    split(text, |section, line| {
        let tree = parse_section(section, Position { line, column: 1 }, scalars, copied)?;
        copied = tree.copied;
        documents.extend(tree.documents);
        Ok(())
    })?;
    Ok(documents)
}

fn parse_section(text: &str, start: Position, scalars: Scalars, copied: Copied) -> Result<Tree, Error> {
    let Some(members) = text.trim_start().strip_prefix('{') else {
        return yaml::parse(text, start, scalars, copied);
    };
    json::parse(text, start, copied).or_else(|as_json| {
        // The first key shows which of the two syntaxes the author meant.
        let quoted = members.trim_start().starts_with('"');
        yaml::parse(text, start, scalars, copied).map_err(|as_yaml| if quoted { as_json } else { as_yaml })
    })
}

/// Calls `visit` with each section that has content, and with the number of its first line.
///
/// Like kubectl, this splits by lines before parsing. That allows JSON and YAML in one file, `---#comment`, and the
/// byte order marks that remain when files are concatenated.
fn split(text: &str, mut visit: impl FnMut(&str, usize) -> Result<(), Error>) -> Result<(), Error> {
    let (mut start, mut first_line, mut end) = (0, 1, 0);
    let (mut content, mut directives) = (false, false);
    for (whole, number) in text.split_inclusive('\n').zip(1..) {
        let line = whole.trim_start_matches(text_file::BYTE_ORDER_MARK);
        let offset = end;
        end += whole.len();
        let opens = line.strip_prefix("---").filter(|rest| is_blank(rest) || rest.starts_with([' ', '\t']));
        let marker = opens.or_else(|| line.strip_prefix("...").filter(|rest| is_blank(rest)));
        match marker {
            // Directives belong to the document that this marker opens.
            Some(_) if directives && !content => content = true,
            Some(rest) => {
                if content {
                    visit(&text[start..offset], first_line)?;
                }
                (content, directives) = (!is_blank(rest), false);
                (start, first_line) = if content { (end - line.len(), number) } else { (end, number + 1) };
            }
            None if content => {}
            None if directives => content = !is_blank(line) && !line.starts_with('%'),
            None if is_blank(line) => (start, first_line) = (end, number + 1),
            None => {
                start = end - line.len();
                directives = line.starts_with('%');
                content = !directives;
            }
        }
    }
    if content || directives { visit(&text[start..], first_line) } else { Ok(()) }
}

/// Whether a line holds only whitespace and a comment. A lone carriage return ends a comment.
pub fn is_blank(line: &str) -> bool {
    line.split('\r').all(|part| matches!(part.trim_start_matches([' ', '\t', '\n']).chars().next(), None | Some('#')))
}
