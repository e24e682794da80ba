//! The flags and the output that `list` and `get` share for all kinds.

use api::meta::Object;
use clap::Args;
use client::Resource;
use exit_code::Failure;

use super::failures::Failures;
use super::name;
use super::print::{self, Format, Output, Table};
use super::select::Filter;

#[derive(Debug, Args)]
pub struct ListArgs<K: Resource> {
    #[command(flatten)]
    pub filter: Filter<K>,
    #[command(flatten)]
    output: Output,
    /// Omit the table's header
    #[arg(long)]
    no_headers: bool,
    /// Add a column with the labels to the table
    #[arg(long)]
    show_labels: bool,
    /// The verb is `get`, which prints a single named object without a `List` around it, and no managed fields.
    #[arg(skip)]
    is_get: bool,
}

impl<K: Resource> ListArgs<K> {
    pub fn for_get(self) -> Self {
        ListArgs { is_get: true, ..self }
    }

    pub fn is_table(&self) -> bool {
        matches!(self.output.output, Format::Table | Format::Wide)
    }

    /// `table` returns one row for each object. Its second argument is whether to include the columns of `-o wide`.
    pub fn print(
        &self,
        mut objects: Vec<K>,
        failures: Failures,
        table: impl FnOnce(&[K], bool) -> Table,
    ) -> Result<(), Failure> {
        if self.is_get {
            objects.iter_mut().for_each(print::hide_managed_fields);
        }
        let objects = objects.as_slice();
        let format = self.output.output;
        let is_single = self.is_get && self.filter.names.len() == 1 && !self.filter.spans_namespaces();
        match (format, objects) {
            (_, []) if !failures.is_empty() => {}
            (Format::Json | Format::Yaml, [object]) if is_single => print::object(object, format)?,
            (Format::Json | Format::Yaml, _) => print::list(objects, format)?,
            (Format::Name, _) => objects.iter().for_each(|object| println!("{}", name::reference::<K>(object.name()))),
            (_, []) if K::INFO.namespaced => eprintln!("No {}s found.", K::INFO.kind),
            _ => print!("{}", self.complete(table(objects, format == Format::Wide), objects).render()),
        }
        failures.finish()
    }

    fn complete(&self, mut table: Table, objects: &[K]) -> Table {
        if self.filter.spans_namespaces() {
            table.prepend_column("NAMESPACE", objects.iter().map(|object| object.namespace().to_owned()));
        }
        if self.show_labels {
            table.append_column("LABELS", objects.iter().map(labels));
        }
        if self.no_headers {
            table.remove_header();
        }
        table
    }
}

fn labels<K: Resource>(object: &K) -> String {
    let pairs: Vec<String> = object.meta().labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
    if pairs.is_empty() { "<none>".to_owned() } else { pairs.join(",") }
}
