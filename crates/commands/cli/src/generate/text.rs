//! Splits help text into blocks, so that prose can be refilled while examples keep their line breaks.

use clap::Command;

#[derive(Debug, PartialEq, Eq)]
pub enum Block {
    /// The line `Example:` or `Examples:`.
    ExamplesHeading,
    Paragraph(String),
    /// Indented lines, without their first two spaces.
    Code(Vec<String>),
}

/// What `--help` prints before the usage and after the options.
pub fn description(command: &Command) -> Vec<Block> {
    let about = command.get_long_about().or(command.get_about());
    let after = command.get_after_long_help().or(command.get_after_help());
    let mut all: Vec<Block> = about.into_iter().chain(after).flat_map(|text| blocks(&text.to_string())).collect();
    if let Some(Block::Paragraph(summary)) = all.first_mut() {
        *summary = sentence(summary);
    }
    let aliases: Vec<String> = command.get_visible_aliases().map(|alias| format!("`{alias}`")).collect();
    if !aliases.is_empty() {
        all.insert(all.len().min(1), Block::Paragraph(format!("Aliases: {}.", aliases.join(", "))));
    }
    all
}

/// clap removes the period from the end of a summary.
pub fn sentence(text: &str) -> String {
    if text.is_empty() || text.ends_with(['.', ':']) { text.to_owned() } else { format!("{text}.") }
}

fn blocks(text: &str) -> Vec<Block> {
    let (mut blocks, mut after_blank) = (Vec::new(), true);
    for mut line in text.lines().map(str::trim_end) {
        if let Some(rest) = line.strip_prefix("Example:").or(line.strip_prefix("Examples:")) {
            blocks.push(Block::ExamplesHeading);
            line = rest.trim_start();
        }
        match (line.strip_prefix("  "), blocks.last_mut()) {
            _ if line.is_empty() => {}
            (Some(code), Some(Block::Code(lines))) => {
                lines.extend(after_blank.then(String::new));
                lines.push(code.to_owned());
            }
            (Some(code), _) => blocks.push(Block::Code(vec![code.to_owned()])),
            (None, Some(Block::Paragraph(paragraph))) if !after_blank => *paragraph += &format!(" {line}"),
            (None, _) => blocks.push(Block::Paragraph(line.to_owned())),
        }
        after_blank = line.is_empty();
    }
    blocks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prose_is_joined_and_examples_keep_their_lines() {
        let expected = [
            Block::Paragraph("a b".into()),
            Block::Paragraph("c".into()),
            Block::ExamplesHeading,
            Block::Paragraph("two".into()),
            Block::Code(["x \\", "  y", "", "z"].map(String::from).to_vec()),
        ];
        assert_eq!(blocks("a\nb\n\nc\nExamples: two\n  x \\\n    y\n\n  z"), expected);
    }
}
