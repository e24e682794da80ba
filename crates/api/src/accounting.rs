//! Usage records, and the formats of a usage report.

use prost::Message;
use proto::raftsman_v1::{UsageRecord, UsageReport, UsageRow};
use serde_json::{Map, Value, json};

use crate::time;

/// The number of days for which records are kept.
pub const RETENTION_DAYS: i64 = 730;
/// The maximum number of records in one write.
pub const BATCH_MAX: usize = 32;
/// The fields by which a report can be grouped.
pub const GROUPS: [&str; 4] = ["day", "namespace", "queue", "user"];

/// The names of [`hours`] in JSON and CSV.
const AMOUNTS: [&str; 4] = ["podHours", "cpuHours", "memoryGiBHours", "gpuHours"];
/// A record of this size takes no more users, because a tenant can create any number of CronJobs and service accounts.
const RECORD_BYTES: usize = 16 << 10;
const OTHER_USERS: &str = "<other>";

/// Whether the resource counts GPUs or slices of them, and not their memory or cores.
pub fn is_gpu(resource: &str) -> bool {
    resource.split_once('/').is_some_and(|(_, name)| {
        name.ends_with("gpu") || name.starts_with("mig-") || ["gpu.shared", "i915", "xe"].contains(&name)
    })
}

/// Adds the amounts of `row` to `sum`.
pub fn add(sum: &mut UsageRow, row: &UsageRow) {
    sum.pod_seconds += row.pod_seconds;
    sum.cpu_seconds += row.cpu_seconds;
    sum.memory_byte_seconds += row.memory_byte_seconds;
    sum.gpu_seconds += row.gpu_seconds;
}

/// Adds a row to a record. The sums of its namespace and queues stay exact when it is full.
pub fn merge(record: &mut UsageRecord, row: UsageRow) {
    if let Some(sum) = record.rows.iter_mut().find(|sum| sum.user == row.user && sum.queue == row.queue) {
        add(sum, &row);
    } else if row.user == OTHER_USERS || record.encoded_len() < RECORD_BYTES {
        record.rows.push(row);
    } else {
        merge(record, UsageRow { user: OTHER_USERS.to_owned(), ..row });
    }
}

/// The row's values of these [`GROUPS`].
pub fn labels<'a>(row: &'a UsageRow, group_by: &'a [String]) -> impl Iterator<Item = &'a str> {
    group_by.iter().map(|group| match group.as_str() {
        "day" => row.day.as_str(),
        "namespace" => &row.namespace,
        "queue" => &row.queue,
        _ => &row.user,
    })
}

/// Pod-, CPU-, GiB- and GPU-hours, to nine decimal places.
pub fn hours(row: &UsageRow) -> [f64; 4] {
    [row.pod_seconds, row.cpu_seconds, row.memory_byte_seconds / f64::from(1 << 30), row.gpu_seconds]
        .map(|seconds| (seconds / 3600.0 * 1e9).round() / 1e9)
}

/// The sum of all rows.
pub fn total(report: &UsageReport) -> UsageRow {
    let mut total = UsageRow::default();
    report.rows.iter().for_each(|row| add(&mut total, row));
    total
}

/// The report in hours, as JSON.
pub fn json(report: &UsageReport) -> Value {
    let object = |row: &UsageRow, group_by: &[String]| -> Map<String, Value> {
        let labels = group_by.iter().cloned().zip(labels(row, group_by).map(Value::from));
        labels.chain(AMOUNTS.map(str::to_owned).into_iter().zip(hours(row).map(Value::from))).collect()
    };
    json!({
        "from": report.from,
        "to": report.to,
        "recordedUntil": time::opt(&report.recorded_until).map(time::rfc3339),
        "groupBy": report.group_by,
        "items": report.rows.iter().map(|row| object(row, &report.group_by)).collect::<Vec<_>>(),
        "total": object(&total(report), &[]),
    })
}

/// The report in hours, as CSV with a header and without a total.
pub fn csv(report: &UsageReport) -> String {
    let lines = report.rows.iter().map(|row| {
        let cells = labels(row, &report.group_by).map(csv_cell).chain(hours(row).map(|hours| hours.to_string()));
        cells.collect::<Vec<_>>().join(",") + "\n"
    });
    format!("{},{}\n{}", report.group_by.join(","), AMOUNTS.join(","), lines.collect::<String>())
}

fn csv_cell(text: &str) -> String {
    crate::text::csv_cell(&text.replace(char::is_control, " "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn csv_cells_are_never_formulas() {
        for (text, cell) in [
            ("ada@example.com", "ada@example.com"),
            ("=1+1", "'=1+1"),
            ("\t@SUM(A1)", "' @SUM(A1)"),
            ("a\n-1", "a -1"),
            ("a;+1", "\"a;'+1\""),
            ("a\",b", "\"a\"\",b\""),
        ] {
            assert_eq!(csv_cell(text), cell);
        }
    }

    #[test]
    fn a_full_record_keeps_the_sum_of_each_queue() {
        let mut record = UsageRecord::default();
        for n in 0..2000 {
            let (user, queue) = (format!("cronjob/{n}"), format!("q{}", n % 2));
            merge(&mut record, UsageRow { user, queue, cpu_seconds: 1.0, ..UsageRow::default() });
        }
        assert!(record.encoded_len() < RECORD_BYTES + 100);
        assert_eq!(record.rows.iter().filter(|row| row.queue == "q1").map(|row| row.cpu_seconds).sum::<f64>(), 1000.0);
    }

    #[test]
    fn gpus_of_any_vendor_count_but_not_their_memory() {
        assert_eq!(["amd.com/gpu", "gpu.intel.com/i915", "nvidia.com/mig-1g.5gb"].map(is_gpu), [true; 3]);
        assert_eq!(["cpu", "gpu.intel.com/millicores", "nvidia.com/gpumem"].map(is_gpu), [false; 3]);
    }
}
