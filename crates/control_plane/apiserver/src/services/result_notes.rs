//! The nodes' warnings about a Job's results, such as an empty directory, for `job why`.

use api::meta::Object;
use apiserver_core::model::bundle::{self, Bundle, State};
use apiserver_core::storage::handles::Handles;
use apiserver_core::storage::records;
use proto::batch_v1::Job;

const RECORDS_MAX: usize = 2000;
const NOTES_MAX: usize = 3;

/// Each warning once, with the first Pod that it applies to.
pub(crate) fn of(handles: &Handles, job: &Job) -> Vec<String> {
    let (Some(namespace), Some(id)) = (handles.namespace_uid(job.namespace()), api::files::results_id(job)) else {
        return Vec::new();
    };
    let entries = handles.caches.side.entries(&bundle::key(&namespace, &format!("{id}/")));
    let stored =
        entries.iter().take(RECORDS_MAX).filter_map(|(key, _)| records::get::<Bundle>(&handles.caches, key).ok()?);
    let mut warned: Vec<Bundle> =
        stored.map(|record| record.value).filter(|it| it.state == State::Counted && !it.warning.is_empty()).collect();
    warned.sort_by(|a, b| a.warning.cmp(&b.warning));
    let note = |alike: &[Bundle]| {
        let others = if alike.len() > 1 { " and others" } else { "" };
        format!("{} (Pod {}{others})", api::text::printable(&alike[0].warning), alike[0].pod)
    };
    warned.chunk_by(|a, b| a.warning == b.warning).take(NOTES_MAX).map(note).collect()
}
