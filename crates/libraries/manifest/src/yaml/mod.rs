//! Reads YAML.
//!
//! kubectl's parser descends from libyaml, so a port of libyaml decides what a document means. A document that it
//! rejects is read as YAML 1.2, which allows a few more forms, such as `[:8080]`, `&a.b` and tabs on blank lines.
//! Scalars, keys and merges resolve the same way under both grammars.

mod explain;
mod mask;

use libyaml_safer::{EventData, Mark};

use crate::error::{Error, Position, Problem};
use crate::scalar::{self, Scalars};
use crate::tree::{Copied, Tree};
use mask::Masked;

/// Reads the documents of `text`, whose first line is that of `start`.
pub fn parse(text: &str, start: Position, scalars: Scalars, copied: Copied) -> Result<Tree, Error> {
    // kubectl ends the last line too, which shows in a block scalar at the end of a file.
    let text = if text.ends_with('\n') { text.to_owned() } else { format!("{text}\n") };
    match libyaml(&text, start, scalars, Tree::new(copied)) {
        Err(first @ Error { problem: Problem::Syntax(_), .. }) => yaml_1_2(&text, start, scalars, Tree::new(copied))
            .map_err(|second| match second.problem {
                Problem::TooDeep | Problem::ExcessiveAliasing => second,
                _ => first,
            }),
        result => result,
    }
}

fn position(start: Position, mark: Mark) -> Position {
    Position { line: start.line + mark.line as usize, column: mark.column as usize + 1 }
}

fn libyaml(text: &str, start: Position, scalars: Scalars, mut tree: Tree) -> Result<Tree, Error> {
    let masked = Masked::new(text, start)?;
    let mut parser = libyaml_safer::Parser::new();
    parser.set_encoding(libyaml_safer::Encoding::Utf8);
    parser.set_input(masked.text().as_bytes());
    loop {
        let event = parser.parse().map_err(|error| explain::explain(&error, text, start))?;
        let position = position(start, event.start_mark);
        let line = position.line;
        let added = match event.data {
            EventData::StreamEnd => return Ok(tree),
            EventData::Scalar { anchor, tag, value, style, .. } => {
                let plain = style == libyaml_safer::ScalarStyle::Plain;
                let scalar =
                    masked.restore(value, style).and_then(|text| scalar::resolve(text, plain, tag.as_deref(), scalars));
                scalar.and_then(|scalar| tree.scalar(scalar, anchor, line))
            }
            EventData::Alias { anchor } => tree.alias(&anchor, line),
            EventData::SequenceStart { anchor, .. } => tree.open_list(anchor, line),
            EventData::MappingStart { anchor, .. } => tree.open_mapping(anchor, line),
            EventData::SequenceEnd | EventData::MappingEnd => tree.close(),
            EventData::StreamStart { .. } | EventData::DocumentStart { .. } | EventData::DocumentEnd { .. } => Ok(()),
        };
        added.map_err(|problem| problem.at(position))?;
    }
}

fn yaml_1_2(text: &str, start: Position, scalars: Scalars, mut tree: Tree) -> Result<Tree, Error> {
    use granit_parser::{Event, Marker, Parser, ScalarStyle};

    let position = |marker: &Marker| Position { line: start.line + marker.line() - 1, column: marker.col() + 1 };
    // This parser numbers the anchors from 1.
    let anchor = |id: usize| (id != 0).then(|| id.to_string());
    let masked = mask::hide_indicators(text);
    for event in Parser::new_from_str(masked.as_deref().unwrap_or(text)) {
        let (event, span) = event.map_err(|error| Problem::Syntax(error.info()).at(position(error.marker())))?;
        let position = position(&span.start);
        let line = position.line;
        let added = match event {
            Event::Scalar { value, style, anchor_id: id, tag, .. } => {
                let tag = tag.map(|tag| format!("{}{}", tag.handle(), tag.suffix()));
                let plain = matches!(style, ScalarStyle::Plain { .. });
                // `[test, !, -f, x]` would lose its second argument.
                if plain && span.start.index() == span.end.index() && tag.as_deref() == Some("!") {
                    return Err(Problem::Syntax(mask::EMPTY_TAG.to_owned()).at(position));
                }
                let value = if masked.is_some() { mask::restore_indicators(&value) } else { value.into_owned() };
                let scalar = scalar::resolve(value, plain, tag.as_deref(), scalars);
                scalar.and_then(|scalar| tree.scalar(scalar, anchor(id), line))
            }
            Event::Alias { anchor_id: id, .. } => tree.alias(&id.to_string(), line),
            Event::SequenceStart { anchor_id: id, .. } => tree.open_list(anchor(id), line),
            Event::MappingStart { anchor_id: id, .. } => tree.open_mapping(anchor(id), line),
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => tree.close(),
            _ => Ok(()),
        };
        added.map_err(|problem| problem.at(position))?;
    }
    Ok(tree)
}
