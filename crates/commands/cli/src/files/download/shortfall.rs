//! Compares the stored results of a Job with those that it should have.

use api::advice::Command;
use api::indexes::Indexes;
use exit_code::Failure;
use proto::raftsman_v1::ListResultsResponse;

fn completions(listed: &ListResultsResponse) -> i32 {
    listed.completions.map_or(1, u32::cast_signed)
}

pub fn check_selection(listed: &ListResultsResponse, selected: &Indexes) -> Result<(), Failure> {
    let job = &listed.job;
    let all = Indexes::between(0, completions(listed));
    if !selected.is_empty() && listed.completions.is_none() {
        return Err(Failure::Failed(format!("--index requires an Indexed Job, but Job {job} is not indexed")));
    }
    if selected.common(&all) != *selected {
        return Err(Failure::Failed(format!("--index {selected}: Job {job} has only the indexes {all}")));
    }
    Ok(())
}

/// What is missing and why; `None` if the download is complete. `waiver` says that the Job was accepted, or has skipped tasks.
pub fn shortfall(
    listed: &ListResultsResponse,
    selected: &Indexes,
    has_partial: bool,
    waiver: Option<String>,
) -> Option<String> {
    let complete = listed.results.iter().filter(|result| !result.partial);
    let complete: Indexes = complete.map(|result| result.index.unwrap_or(0).cast_signed()).collect();
    let missing = complete.missing(completions(listed));
    let missing = if selected.is_empty() { missing } else { missing.common(selected) };
    let evicted = Indexes::known(&listed.evicted_indexes, completions(listed)).common(&missing);
    let job = &listed.job;
    let is_any_gone = selected.is_empty() && complete.len() + evicted.len() < i64::from(listed.succeeded);
    let eviction = (!evicted.is_empty()).then(|| {
        format!(
            "Job {job} no longer has its result{}: it was delivered, and then evicted to make room for other files",
            scope(listed, &evicted)
        )
    });
    let missing = missing.common(&evicted.missing(completions(listed)));
    let cause = match listed.job_result.as_str() {
        "Unknown" => return Some(format!("the history no longer has Job {job}, so the download may be incomplete")),
        _ if missing.is_empty() => return eviction,
        // A success policy completes a Job without its other indexes.
        "Complete" if selected.is_empty() && !is_any_gone && complete.len() + evicted.len() > 0 => return eviction,
        "" => format!(
            "it has not finished; wait with {}, and download again",
            Command::new("raftsman job watch").arg(job)
        ),
        "Complete" => waiver.unwrap_or_else(|| "the files have expired, were deleted or are lost".to_owned()),
        _ if is_any_gone => "it did not complete, and some files have expired, were deleted or are lost".to_owned(),
        "Failed" => format!("it has failed; see {}", Command::new("raftsman job why").arg(job)),
        _ => "it was cancelled".to_owned(),
    };
    let offers_partial = !has_partial && listed.results.iter().any(|result| result.partial);
    let hint = if offers_partial { "; --partial downloads what unsuccessful tasks have left" } else { "" };
    let eviction = eviction.map(|text| format!("{text}. ")).unwrap_or_default();
    Some(format!("{eviction}Job {job} has no complete result{}: {cause}{hint}", scope(listed, &missing)))
}

fn scope(listed: &ListResultsResponse, indexes: &Indexes) -> String {
    let text = indexes.to_string();
    match (listed.completions, indexes.len()) {
        (None, _) => String::new(),
        (_, 1) => format!(" for index {text}"),
        (_, number) if text.len() > 200 => format!(" for {number} indexes"),
        _ => format!(" for indexes {text}"),
    }
}

#[cfg(test)]
mod tests {
    use proto::raftsman_v1::TaskResult;

    use super::*;

    #[test]
    fn a_download_is_complete_only_with_every_expected_result() {
        let result = |index, partial| TaskResult { index: Some(index), partial, ..Default::default() };
        for (job_result, succeeded, selected, expected) in [
            ("", 1, "", Some("indexes 1,2: it has not finished")),
            ("", 1, "0", None),
            ("Failed", 1, "0-1", Some("index 1: it has failed; see `raftsman job why a`; --partial")),
            ("Failed", 2, "", Some("expired")),
            ("Complete", 3, "", Some("expired")),
            ("Complete", 1, "", None),
            ("Complete", 1, "2", Some("index 2")),
        ] {
            let listed = ListResultsResponse {
                job: "a".into(),
                job_result: job_result.into(),
                succeeded,
                results: vec![result(0, false), result(1, true)],
                completions: Some(3),
                ..Default::default()
            };
            let text = shortfall(&listed, &Indexes::known(selected, 3), false, None);
            assert_eq!(text.as_ref().map(|text| text.contains(expected.unwrap())), expected.map(|_| true), "{text:?}");
        }
    }

    #[test]
    fn an_evicted_result_is_reported_beside_what_else_is_missing() {
        let evicted = "Job a no longer has its result for index 1: it was delivered, and then evicted to make room for other files";
        let expired = "Job a has no complete result for index 2: the files have expired, were deleted or are lost";
        for (job_result, succeeded, selected, expected) in [
            ("", 2, "0", None),
            ("", 2, "0-1", Some(evicted.to_owned())),
            ("Complete", 2, "", Some(evicted.to_owned())),
            ("Complete", 3, "", Some(format!("{evicted}. {expired}"))),
        ] {
            let listed = ListResultsResponse {
                job: "a".into(),
                job_result: job_result.into(),
                succeeded,
                // Index 0 has run again since its eviction.
                results: vec![TaskResult { index: Some(0), ..Default::default() }],
                evicted_indexes: "0-1".into(),
                completions: Some(3),
                ..Default::default()
            };
            assert_eq!(shortfall(&listed, &Indexes::known(selected, 3), false, None), expected);
        }
    }
}
