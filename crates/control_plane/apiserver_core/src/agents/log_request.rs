//! Validates a log request, and decides from the Pod's status which run of the container it means. The rules and messages are
//! the kubelet's.

use api::field::{Error as FieldError, Path};
use api::status::{self, StatusError};
use proto::core_v1::{ContainerStateTerminated, ContainerStatus, Pod};
use proto::raftsman_v1::OutputRequest;

/// # Errors
/// 422 for options that Kubernetes rejects.
pub fn validate(request: &OutputRequest) -> Result<(), StatusError> {
    let mut errors = Vec::new();
    for (field, value, least, detail) in [
        ("tailLines", request.tail_lines, 0, "must be greater than or equal to 0"),
        ("limitBytes", request.limit_bytes, 1, "must be greater than 0"),
        ("sinceSeconds", request.since_seconds, 1, "must be greater than 0"),
    ] {
        if let Some(value) = value.filter(|value| *value < least) {
            errors.push(FieldError::invalid(&Path::new(field), value, detail));
        }
    }
    if request.since_seconds.is_some() && request.since_time.is_some() {
        let detail = "at most one of `sinceTime` or `sinceSeconds` may be specified";
        errors.push(FieldError::forbidden(&Path::new(""), detail));
    }
    if request.separate_streams && request.timestamps {
        errors.push(FieldError::forbidden(&Path::new("timestamps"), "cannot be combined with `separateStreams`"));
    }
    if errors.is_empty() { Ok(()) } else { Err(status::invalid_kind("", "PodLogOptions", &request.pod, &errors)) }
}

/// Where a log comes from.
#[derive(Debug, PartialEq)]
pub(super) enum Source {
    /// The latest run that the node has started. The status may lag behind it.
    Latest,
    Run(u32),
    /// The run's program could not be started, so its log is empty and the node may have no record of it.
    Empty,
}

pub(super) fn source(pod: &Pod, request: &OutputRequest) -> Result<Source, StatusError> {
    let (container, name) = (&request.container, &request.pod);
    let no_previous =
        || status::bad_request(format!("previous terminated container {container:?} in pod {name:?} not found"));
    let Some(known) = container_status(pod, container).filter(|known| !known.container_id.is_empty()) else {
        return match request.run {
            Some(_) => Err(not_started(pod, request)),
            None if request.previous => Err(no_previous()),
            None => Ok(Source::Latest),
        };
    };
    let latest = u32::try_from(known.restart_count).unwrap_or(0);
    let [current, last] = [&known.state, &known.last_state].map(|state| state.as_ref()?.terminated.as_ref());
    let number = match request.run {
        // During a back-off this is the latest run.
        None if request.previous => Some(last.and_then(run_of).ok_or_else(no_previous)?),
        run => run,
    };
    let mut ends = current.into_iter().chain(last);
    if ends.any(|end| end.reason == "StartError" && run_of(end) == Some(number.unwrap_or(latest))) {
        return Ok(Source::Empty);
    }
    match number {
        None => Ok(Source::Latest),
        Some(number) if number > latest => Err(status::bad_request(format!(
            "container {container:?} in pod {name:?} has no run {number}: its latest run is {latest}"
        ))),
        Some(number) if number + 1 < latest => {
            let run = format!("run {number} of container {container:?} in pod {name:?}");
            let message = format!("unable to retrieve container logs for {run}: a node keeps only the last two runs");
            Err(status::failure(410, "Gone", message))
        }
        Some(number) => Ok(Source::Run(number)),
    }
}

/// The number of the run that a request means, according to the Pod's status.
pub(super) fn run_number(pod: &Pod, request: &OutputRequest) -> Option<u32> {
    let resumed = container_log::options::resume(request).ok()?.map(|(number, _)| number);
    resumed.or(request.run).or_else(|| latest_run(pod, &request.container))
}

/// Whether the Pod's status knows of this run.
pub fn has_run(pod: &Pod, container: &str, run: u32) -> bool {
    latest_run(pod, container) >= Some(run)
}

fn latest_run(pod: &Pod, container: &str) -> Option<u32> {
    let known = container_status(pod, container).filter(|known| !known.container_id.is_empty())?;
    u32::try_from(known.restart_count).ok()
}

/// Why a container has no run.
pub(super) fn not_started(pod: &Pod, request: &OutputRequest) -> StatusError {
    let state = container_status(pod, &request.container).and_then(|known| known.state.as_ref());
    let has_ended = api::pod_phase::has_ended(pod);
    let why = match state.map(|state| state.waiting.as_ref().map(|waiting| waiting.reason.as_str())) {
        Some(Some("ErrImagePull")) => "is waiting to start: image can't be pulled".to_owned(),
        Some(Some("ImagePullBackOff")) => "is waiting to start: trying and failing to pull image".to_owned(),
        Some(Some(reason)) => format!("is waiting to start: {reason}"),
        Some(None) if state.is_some_and(|state| state.terminated.is_some()) => "is terminated".to_owned(),
        None if !has_ended => "is waiting to start: ContainerCreating".to_owned(),
        _ => "is not available".to_owned(),
    };
    status::bad_request(format!("container {:?} in pod {:?} {why}", request.container, request.pod))
}

fn container_status<'a>(pod: &'a Pod, name: &str) -> Option<&'a ContainerStatus> {
    let status = pod.status.as_ref()?;
    let regular = status.container_statuses.iter().chain(&status.init_container_statuses);
    regular.chain(&status.ephemeral_container_statuses).find(|known| known.name == name)
}

/// A container ID is `RUNTIME://POD_UID/CONTAINER/RUN`.
pub fn run_of(end: &ContainerStateTerminated) -> Option<u32> {
    end.container_id.rsplit_once('/')?.1.parse().ok()
}

#[cfg(test)]
mod tests {
    use proto::core_v1::{ContainerState, ContainerStateWaiting, PodStatus};

    use super::*;

    fn waiting(reason: &str) -> Option<ContainerState> {
        let waiting = ContainerStateWaiting { reason: reason.into(), ..Default::default() };
        Some(ContainerState { waiting: Some(waiting), ..Default::default() })
    }

    fn ended(run: u32, reason: &str) -> Option<ContainerState> {
        let (container_id, reason) = (format!("process://u/c/{run}"), reason.into());
        let end = ContainerStateTerminated { container_id, reason, ..Default::default() };
        Some(ContainerState { terminated: Some(end), ..Default::default() })
    }

    fn pod(restart_count: i32, state: Option<ContainerState>, last_state: Option<ContainerState>) -> Pod {
        let (name, container_id) = ("c".into(), format!("process://u/c/{restart_count}"));
        let status = ContainerStatus { name, container_id, restart_count, state, last_state, ..Default::default() };
        Pod { status: Some(PodStatus { container_statuses: vec![status], ..Default::default() }), ..Default::default() }
    }

    fn request(previous: bool, run: Option<u32>) -> OutputRequest {
        OutputRequest { pod: "p".into(), container: "c".into(), previous, run, ..Default::default() }
    }

    #[test]
    fn the_run_follows_the_status() {
        let run = |number| Ok(Source::Run(number));
        let restarted = pod(2, ended(2, "Completed"), ended(1, "Error"));
        let backing_off = pod(2, waiting("CrashLoopBackOff"), ended(2, "Error"));
        for (pod, previous, number, expected) in [
            (&restarted, false, None, Ok(Source::Latest)),
            (&restarted, true, None, run(1)),
            (&restarted, true, Some(2), run(2)),
            (&restarted, false, Some(0), Err(410)),
            (&restarted, false, Some(u32::MAX), Err(400)),
            (&backing_off, true, None, run(2)),
            (&pod(0, ended(0, "Completed"), None), true, None, Err(400)),
            (&pod(1, ended(1, "StartError"), ended(0, "Error")), false, None, Ok(Source::Empty)),
            (&pod(1, ended(1, "StartError"), ended(0, "Error")), true, None, run(0)),
            (&Pod::default(), false, None, Ok(Source::Latest)),
            (&Pod::default(), true, None, Err(400)),
        ] {
            let got = source(pod, &request(previous, number)).map_err(|error| error.code());
            assert_eq!(got, expected, "{previous} {number:?} {:?}", pod.status);
        }
    }

    #[test]
    fn a_container_without_a_run_says_why() {
        for (state, why) in [
            (waiting("PodInitializing"), "is waiting to start: PodInitializing"),
            (waiting("ErrImagePull"), "is waiting to start: image can't be pulled"),
            (ended(0, "ContainerStatusUnknown"), "is terminated"),
        ] {
            let error = not_started(&pod(0, state, None), &request(false, None));
            assert_eq!(error.message(), format!("container \"c\" in pod \"p\" {why}"));
        }
    }
}
