//! What the LimitRanges of a namespace do to a new Pod or claim. The messages are those of Kubernetes.

use std::borrow::Borrow;
use std::collections::BTreeMap;

use proto::core_v1::{Container, LimitRange, LimitRangeItem, PersistentVolumeClaim, PodSpec};
use proto::resource;

use crate::quantity::Quantity;
use crate::resources::{Amounts, parse_amounts, pod_limits, pod_requests};

/// The annotation that says which defaults a Pod got.
pub const ANNOTATION: &str = "kubernetes.io/limit-ranger";

pub(crate) const CONTAINER: &str = "Container";
pub(crate) const POD: &str = "Pod";
pub(crate) const CLAIM: &str = "PersistentVolumeClaim";

type List = BTreeMap<String, resource::Quantity>;

/// The bounds of one LimitRange that an object violates.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", summary(.0))]
pub struct Violation(Vec<String>);

fn summary(problems: &[String]) -> String {
    match problems {
        [problem] => problem.clone(),
        problems => format!("[{}]", problems.join(", ")),
    }
}

fn items<'a>(range: &'a LimitRange, of: &'a str) -> impl Iterator<Item = &'a LimitRangeItem> {
    range.spec.iter().flat_map(|spec| &spec.limits).filter(move |item| item.r#type == of)
}

/// Gives the containers the resources with which the API server stores them. First a container's own limit stands in for a
/// missing request; then the `ranges`, in the order of their names, fill in the rest. Returns the value of [`ANNOTATION`].
pub fn apply<R: Borrow<LimitRange>>(ranges: &[R], spec: &mut PodSpec) -> Option<String> {
    let containers = spec.containers.iter_mut().chain(&mut spec.init_containers);
    for resources in containers.filter_map(|container| container.resources.as_mut()) {
        fill(&mut resources.requests, &resources.limits);
    }
    let mut changes = Vec::new();
    for item in ranges.iter().flat_map(|range| items(range.borrow(), CONTAINER)) {
        for container in &mut spec.containers {
            default_container(container, item, "container", &mut changes);
        }
        for container in &mut spec.init_containers {
            default_container(container, item, "init container", &mut changes);
        }
    }
    (!changes.is_empty()).then(|| format!("LimitRanger plugin set: {}", changes.join("; ")))
}

fn default_container(container: &mut Container, item: &LimitRangeItem, role: &str, changes: &mut Vec<String>) {
    let resources = container.resources.get_or_insert_default();
    let requests = fill(&mut resources.requests, &item.default_request);
    let limits = fill(&mut resources.limits, &item.default);
    for (names, what) in [(requests, "request"), (limits, "limit")] {
        if !names.is_empty() {
            changes.push(format!("{} {what} for {role} {}", names.join(", "), container.name));
        }
    }
}

/// Adds the `defaults` that `list` lacks, and returns their names.
pub(crate) fn fill<'a>(list: &mut List, defaults: &'a List) -> Vec<&'a str> {
    let missing: Vec<_> = defaults.iter().filter(|(name, _)| !list.contains_key(*name)).collect();
    list.extend(missing.iter().map(|&(name, amount)| (name.clone(), amount.clone())));
    missing.into_iter().map(|(name, _)| name.as_str()).collect()
}

/// Checks a spec that has passed through [`apply`].
///
/// # Errors
/// What the first LimitRange that rejects it finds.
pub fn check_pod<R: Borrow<LimitRange>>(ranges: &[R], spec: &PodSpec) -> Result<(), Violation> {
    check(ranges, |item, problems| match item.r#type.as_str() {
        CONTAINER => {
            for container in spec.containers.iter().chain(&spec.init_containers) {
                let resources = container.resources.clone().unwrap_or_default();
                check_bounds(item, &parse_amounts(&resources.requests), &parse_amounts(&resources.limits), problems);
            }
        }
        POD => check_bounds(item, &pod_requests(spec), &pod_limits(spec), problems),
        _ => {}
    })
}

/// Checks a claim's request.
///
/// # Errors
/// What the first LimitRange that rejects it finds.
pub fn check_claim<R: Borrow<LimitRange>>(ranges: &[R], claim: &PersistentVolumeClaim) -> Result<(), Violation> {
    let resources = claim.spec.as_ref().and_then(|spec| spec.resources.as_ref());
    let requests = resources.map(|resources| parse_amounts(&resources.requests)).unwrap_or_default();
    check(ranges, |item, problems| {
        if item.r#type != CLAIM {
            return;
        }
        for (name, min) in parse_amounts(&item.min) {
            let bound = Bound { is_max: false, name: &name, of: CLAIM, amount: min };
            problems.extend(bound.required("request", &requests));
        }
        for (name, max) in parse_amounts(&item.max) {
            let bound = Bound { is_max: true, name: &name, of: CLAIM, amount: max };
            problems.extend(bound.required("request", &requests));
        }
    })
}

fn check<R: Borrow<LimitRange>>(
    ranges: &[R],
    check_item: impl Fn(&LimitRangeItem, &mut Vec<String>),
) -> Result<(), Violation> {
    for range in ranges {
        let range: &LimitRange = range.borrow();
        let mut problems = Vec::new();
        range.spec.iter().flat_map(|spec| &spec.limits).for_each(|item| check_item(item, &mut problems));
        let mut seen = std::collections::HashSet::new();
        problems.retain(|problem| seen.insert(problem.clone()));
        if !problems.is_empty() {
            return Err(Violation(problems));
        }
    }
    Ok(())
}

fn check_bounds(item: &LimitRangeItem, requests: &Amounts, limits: &Amounts, problems: &mut Vec<String>) {
    let of = item.r#type.as_str();
    for (name, amount) in parse_amounts(&item.min) {
        let bound = Bound { is_max: false, name: &name, of, amount };
        problems.extend(bound.required("request", requests).or_else(|| bound.optional("limit", limits)));
    }
    for (name, amount) in parse_amounts(&item.max) {
        let bound = Bound { is_max: true, name: &name, of, amount };
        problems.extend(bound.required("limit", limits).or_else(|| bound.optional("request", requests)));
    }
    for (name, max) in parse_amounts(&item.max_limit_request_ratio) {
        let positive = |amounts: &Amounts| amounts.get(&name).copied().filter(|amount| amount.signum() > 0);
        let problem = match (positive(requests), positive(limits)) {
            (None, _) => "no request is specified or request is 0".to_owned(),
            (_, None) => "no limit is specified or limit is 0".to_owned(),
            (Some(request), Some(limit)) if limit.times(1000) > request.times(max.millis()) => {
                format!("provided ratio is {:.6}", limit.ratio_to(request))
            }
            _ => continue,
        };
        problems.push(format!("{name} max limit to request ratio per {of} is {max}, but {problem}"));
    }
}

/// A minimum or maximum of one resource.
struct Bound<'a> {
    is_max: bool,
    name: &'a str,
    /// The type of object.
    of: &'a str,
    amount: Quantity,
}

impl Bound<'_> {
    /// The problem with a request or limit that must be there.
    fn required(&self, what: &str, amounts: &Amounts) -> Option<String> {
        if amounts.contains_key(self.name) {
            self.optional(what, amounts)
        } else {
            Some(format!("{}.  No {what} is specified", self.rule()))
        }
    }

    /// The problem with a request or limit that may be absent.
    fn optional(&self, what: &str, amounts: &Amounts) -> Option<String> {
        let actual = *amounts.get(self.name)?;
        let is_violated = if self.is_max { actual > self.amount } else { actual < self.amount };
        is_violated.then(|| format!("{}, but {what} is {actual}", self.rule()))
    }

    fn rule(&self) -> String {
        let side = if self.is_max { "maximum" } else { "minimum" };
        format!("{side} {} usage per {} is {}", self.name, self.of, self.amount)
    }
}

#[cfg(test)]
mod tests {
    use proto::core_v1::Pod;
    use serde_json::{Value, json};

    use super::*;
    use crate::kind::Kind;

    fn range(item: &Value) -> [LimitRange; 1] {
        let json = json!({"spec": {"limits": [item]}}).to_string();
        let mut range: LimitRange = proto::json::decode(json.as_bytes()).unwrap().value;
        range.set_defaults();
        [range]
    }

    fn spec(resources: &[Value]) -> PodSpec {
        let containers: Vec<_> = resources.iter().map(|own| json!({"name": "c", "resources": own})).collect();
        let json = json!({"spec": {"containers": containers}}).to_string();
        proto::json::decode::<Pod>(json.as_bytes()).unwrap().value.spec.unwrap()
    }

    #[test]
    fn a_limit_stands_in_before_the_default_request() {
        let ranges = range(&json!({"type": "Container", "defaultRequest": {"cpu": "1"}, "max": {"memory": "1Gi"}}));
        let (mut bare, mut limited) = (spec(&[json!({})]), spec(&[json!({"limits": {"cpu": "3"}})]));
        assert_eq!(
            apply(&ranges, &mut bare).unwrap(),
            "LimitRanger plugin set: cpu, memory request for container c; memory limit for container c"
        );
        apply(&ranges, &mut limited);
        assert_eq!([&bare, &limited].map(|spec| pod_requests(spec)["cpu"].value()), [1, 3]);
        assert_eq!(apply(&ranges, &mut bare), None);
    }

    #[test]
    fn each_bound_has_its_message() {
        let rejected = |item: Value, resources: &[Value]| {
            let (ranges, mut spec) = (range(&item), spec(resources));
            apply(&ranges, &mut spec);
            check_pod(&ranges, &spec).err().map(|violation| violation.to_string()).unwrap_or_default()
        };
        let two = json!({"requests": {"cpu": "1"}, "limits": {"cpu": "2"}});
        let one = std::slice::from_ref(&two);
        assert_eq!(
            rejected(json!({"type": "Container", "min": {"cpu": "1500m"}}), one),
            "minimum cpu usage per Container is 1500m, but request is 1"
        );
        assert_eq!(
            rejected(json!({"type": "Pod", "max": {"cpu": "3", "memory": "1Gi"}}), &[two.clone(), two.clone()]),
            "[maximum cpu usage per Pod is 3, but limit is 4, maximum memory usage per Pod is 1Gi.  No limit is specified]"
        );
        assert_eq!(
            rejected(json!({"type": "Container", "maxLimitRequestRatio": {"cpu": "1500m"}}), one),
            "cpu max limit to request ratio per Container is 1500m, but provided ratio is 2.000000"
        );
        assert_eq!(
            rejected(json!({"type": "Container", "maxLimitRequestRatio": {"cpu": "2"}, "max": {"cpu": "2"}}), one),
            ""
        );
    }
}
