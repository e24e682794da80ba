//! Shows the parameters of a sweep's tasks with their logs: in the prefix of each line, or else once on stderr.

use std::collections::HashSet;

use api::parameters::describe;
use proto::batch_v1::Job;

use crate::connection::Session;
use crate::files::parameters::{Table, task};
use crate::workload::delivery::report;

const PREFIX_BYTES_MAX: usize = 60;

pub struct Labels {
    table: Option<Table>,
    announced: HashSet<i32>,
    has_warned: bool,
}

impl Labels {
    pub fn new(session: &Session, job: &Job) -> Labels {
        Labels { table: Table::of(session, job), announced: HashSet::new(), has_warned: false }
    }

    /// The prefix of each line of a log. `source` names its Pod, unless the lines are printed unchanged.
    pub async fn prefix(&mut self, source: Option<String>, index: Option<u32>) -> String {
        let label = self.label(index, source.is_some()).await.unwrap_or_default();
        source.map(|source| format!("[{source}{label}] ")).unwrap_or_default()
    }

    async fn label(&mut self, index: Option<u32>, is_shown: bool) -> Option<String> {
        let (table, index) = (self.table.as_mut()?, index?.cast_signed());
        let row = table.row(index).await;
        if let Some(notice) = table.notice().filter(|_| !std::mem::replace(&mut self.has_warned, true)) {
            report("Warning", &notice);
        }
        let text = describe(row.as_ref()?);
        if (!is_shown || text.len() > PREFIX_BYTES_MAX) && self.announced.insert(index) {
            report("raftsman", &task(index, row.as_ref()));
        }
        Some(format!(" {}", api::text::line(&text, PREFIX_BYTES_MAX)))
    }
}
