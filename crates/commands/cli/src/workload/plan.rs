//! Prints the plan of a retry or a backfill.

use api::repair::text;
use api::text::printable;
use api::time;
use proto::raftsman_v1::PlannedRun;

use crate::print::Table;

/// On stderr, because stdout lists the Jobs.
pub fn print(plan: &[PlannedRun]) {
    if plan.is_empty() {
        return;
    }
    let has_times = plan.iter().any(|run| run.scheduled_time.is_some());
    let has_replaced = plan.iter().any(|run| !run.replaces.is_empty());
    let shown = [true, has_times, true, true, true, has_replaced];
    let header = ["JOB", "SCHEDULED", "CODE", "INPUTS", "KEEPS", "REPLACES"].into_iter().zip(shown);
    let mut table = Table::new(&Vec::from_iter(header.filter_map(|(title, is_shown)| is_shown.then_some(title))));
    for run in plan {
        let scheduled = time::opt(&run.scheduled_time).map(time::rfc3339).unwrap_or_default();
        let cells =
            [run.job.clone(), scheduled, text::code(run), text::inputs(run), text::kept(run), run.replaces.clone()];
        let cells = cells.into_iter().zip(shown).filter_map(|(cell, is_shown)| is_shown.then_some(cell));
        table.row(cells.map(|cell| if cell.is_empty() { "-".to_owned() } else { printable(&cell).to_string() }));
    }
    eprint!("{}", table.render());
}
