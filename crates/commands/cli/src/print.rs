//! What commands print: tables for people; JSON, YAML and names for programs.

use api::text::printable;
use exit_code::Failure;
use serde_json::Value;

/// The form of an answer, as `-o` chooses it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    Table,
    /// A table with additional columns
    Wide,
    Json,
    Yaml,
    /// One `KIND/NAME` per line
    Name,
}

#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Output {
    /// Output format
    #[arg(short, long, value_enum, value_name = "FORMAT", default_value = "table")]
    pub output: Format,
}

/// Columns aligned by blanks, three between them, as kubectl prints them.
pub struct Table {
    rows: Vec<Vec<String>>,
}

impl Table {
    pub fn new(header: &[&str]) -> Table {
        Table { rows: vec![header.iter().map(|title| (*title).to_owned()).collect()] }
    }

    pub fn row(&mut self, cells: impl IntoIterator<Item = String>) {
        self.rows.push(cells.into_iter().collect());
    }

    /// `cells` has one entry for each row.
    pub(crate) fn prepend_column(&mut self, title: &str, cells: impl Iterator<Item = String>) {
        let column = std::iter::once(title.to_owned()).chain(cells);
        self.rows.iter_mut().zip(column).for_each(|(row, cell)| row.insert(0, cell));
    }

    /// `cells` has one entry for each row.
    pub(crate) fn append_column(&mut self, title: &str, cells: impl Iterator<Item = String>) {
        let column = std::iter::once(title.to_owned()).chain(cells);
        self.rows.iter_mut().zip(column).for_each(|(row, cell)| row.push(cell));
    }

    pub(crate) fn remove_header(&mut self) {
        self.rows.remove(0);
    }

    /// Cells may hold what users wrote, so control characters are shown as escapes.
    pub fn render(&self) -> String {
        let rows: Vec<Vec<_>> = self.rows.iter().map(|row| row.iter().map(|cell| printable(cell)).collect()).collect();
        let mut widths: Vec<usize> = Vec::new();
        for row in &rows {
            for (column, cell) in row.iter().enumerate() {
                let width = cell.chars().count();
                match widths.get_mut(column) {
                    Some(known) => *known = width.max(*known),
                    None => widths.push(width),
                }
            }
        }
        let mut text = String::new();
        for row in &rows {
            let mut line = String::new();
            for (cell, width) in row.iter().zip(&widths) {
                line.push_str(cell);
                line.push_str(&" ".repeat(width + 3 - cell.chars().count()));
            }
            text.push_str(line.trim_end());
            text.push('\n');
        }
        text
    }
}

/// Prints objects as kubectl does: a `List` whose items say their kinds.
pub(crate) fn list<K: proto::Root>(objects: &[K], format: Format) -> Result<(), Failure> {
    values(&objects.iter().map(to_value).collect::<Vec<_>>(), format)
}

/// Like [`list`], for objects that are JSON already.
pub fn values(items: &[Value], format: Format) -> Result<(), Failure> {
    value(&serde_json::json!({"apiVersion": "v1", "kind": "List", "items": items}), format)
}

pub(crate) fn to_value<K: proto::Root>(object: &K) -> Value {
    serde_json::from_slice(&proto::json::to_vec(object)).expect("the encoder writes JSON")
}

/// kubectl omits them too, because they are longer than the rest of the object.
pub(crate) fn hide_managed_fields<K: proto::Root>(object: &mut K) {
    object.metadata_mut().managed_fields.clear();
}

/// Prints one object with its kind.
pub(crate) fn object<K: proto::Root>(object: &K, format: Format) -> Result<(), Failure> {
    value(&to_value(object), format)
}

/// Prints a JSON value in the given machine form.
pub fn value(value: &Value, format: Format) -> Result<(), Failure> {
    match format {
        Format::Yaml => print!("{}", manifest::write(value, manifest::Strings::OneLine)),
        _ => println!("{}", serde_json::to_string_pretty(value).map_err(Failure::failed)?),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_line_up_without_trailing_blanks() {
        let mut table = Table::new(&["NAME", "STATUS"]);
        table.row(["pi".into(), "Complete".into()]);
        table.row(["a-long-name".into(), String::new()]);
        assert_eq!(table.render(), "NAME          STATUS\npi            Complete\na-long-name\n");
    }

    #[test]
    fn a_cell_cannot_clear_the_screen_or_forge_a_row() {
        let mut table = Table::new(&["A", "B"]);
        table.row(["\x1b[2J".into(), "x\ny".into()]);
        assert_eq!(table.render(), "A         B\n\\x1b[2J   x\\ny\n");
    }
}
