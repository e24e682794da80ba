//! LimitRanges. What they do to Pods and claims is in [`crate::limit_range`].

use std::collections::{BTreeSet, HashSet};

use proto::core_v1::{LimitRange, LimitRangeItem, LimitRangeList};
use serde_json::{Value, json};

use crate::columns::{NAME, column, name};
use crate::field::{Error, Errors, Path};
use crate::kind::{Kind, KindInfo};
use crate::limit_range::{CLAIM, CONTAINER, POD, fill};
use crate::meta::Object;
use crate::names;
use crate::quantity::Quantity;
use crate::resources::parse_amounts;
use crate::time::{self, Instant};
use crate::validate::complain;
use crate::validate::resources::{is_huge_page, is_native, is_standard_for_containers, resource_name};

impl Kind for LimitRange {
    const INFO: &'static KindInfo = &KindInfo {
        kind: "LimitRange",
        resource: "limitranges",
        short_names: &["limits"],
        columns: &[NAME, column("Created At", "date", "When the object was created.")],
        create_on_update: true,
        ..KindInfo::CORE
    };
    type List = LimitRangeList;

    fn set_defaults(&mut self) {
        for item in self.spec.get_or_insert_default().limits.iter_mut().filter(|item| item.r#type == CONTAINER) {
            fill(&mut item.default, &item.max);
            fill(&mut item.default_request, &item.default);
            fill(&mut item.default_request, &item.min);
        }
    }

    fn validate(&self, _old: Option<&Self>, errors: &mut Errors) {
        let (limits_at, mut types) = (Path::new("spec.limits"), HashSet::new());
        for (index, item) in self.spec.iter().flat_map(|spec| &spec.limits).enumerate() {
            let at = limits_at.index(index);
            let (of, type_at) = (item.r#type.as_str(), at.child("type"));
            let problems = names::label_key(of);
            if problems.is_empty() && !of.contains('/') && ![CONTAINER, POD, CLAIM].contains(&of) {
                errors.push(Error::invalid(&type_at, of, "must be a standard limit type or fully qualified"));
            }
            complain(problems, of, &type_at, errors);
            if !types.insert(of) {
                errors.push(Error::duplicate(&type_at, of));
            }
            for resource in validate_names(item, &at, errors) {
                validate_order(item, resource, &at, errors);
            }
        }
    }

    fn cells(&self, _now: Instant) -> Vec<Value> {
        let created = self.created_at().map(time::rfc3339);
        vec![name(self.meta()), json!(created.unwrap_or_default())]
    }
}

/// Returns the resources that the item names.
fn validate_names<'a>(item: &'a LimitRangeItem, at: &Path<'_>, errors: &mut Errors) -> BTreeSet<&'a str> {
    let (of, mut resources) = (item.r#type.as_str(), BTreeSet::new());
    let lists = [
        ("max", &item.max),
        ("min", &item.min),
        ("default", &item.default),
        ("defaultRequest", &item.default_request),
        ("maxLimitRequestRatio", &item.max_limit_request_ratio),
    ];
    for (field, list) in lists {
        let at = at.child(field);
        if of == POD && field.starts_with("default") && !list.is_empty() {
            errors.push(Error::forbidden(&at, "may not be specified when `type` is 'Pod'"));
            continue;
        }
        for name in list.keys() {
            resource_name(name, &at.key(name), errors);
            if [CONTAINER, POD].contains(&of) && !name.contains('/') && !is_standard_for_containers(name) {
                errors.push(Error::invalid(&at.key(name), name, "must be a standard resource for containers"));
            }
            resources.insert(name.as_str());
        }
    }
    if of == CLAIM && !item.min.contains_key("storage") && !item.max.contains_key("storage") {
        let detail = "either minimum or maximum storage value is required, but neither was provided";
        errors.push(Error::required(&at.child("limits"), detail));
    }
    resources
}

/// min <= defaultRequest <= default <= max, and a ratio that these allow.
fn validate_order(item: &LimitRangeItem, resource: &str, at: &Path<'_>, errors: &mut Errors) {
    let [min, request, default, max, ratio] =
        [&item.min, &item.default_request, &item.default, &item.max, &item.max_limit_request_ratio]
            .map(|list| parse_amounts(list).get(resource).copied());
    let (request, default) = if item.r#type == POD { (None, None) } else { (request, default) };
    let mut reject = |field: &str, shown: Option<Quantity>, detail: String| {
        errors.push(Error::invalid(&at.child(field).key(resource), shown.map(|shown| shown.to_string()), &detail));
    };
    for (field, shown, (lower_name, lower), (upper_name, upper)) in [
        ("min", min, ("min", min), ("max", max)),
        ("defaultRequest", request, ("min", min), ("default request", request)),
        ("defaultRequest", request, ("default request", request), ("max", max)),
        ("defaultRequest", request, ("default request", request), ("default limit", default)),
        ("default", min, ("min", min), ("default", default)),
        ("default", max, ("default", default), ("max", max)),
    ] {
        if let Some((lower, upper)) = lower.zip(upper).filter(|(lower, upper)| lower > upper) {
            reject(field, shown, format!("{lower_name} value {lower} is greater than {upper_name} value {upper}"));
        }
    }
    if let Some(value) = ratio {
        if value < Quantity::whole(1) {
            reject("maxLimitRequestRatio", ratio, format!("ratio {value} is less than 1"));
        }
        if let Some((min, max)) = min.zip(max).filter(|(min, max)| min.times(value.millis()) > max.times(1000)) {
            let detail = format!("ratio {value} is greater than max/min = {:.6}", max.ratio_to(min));
            reject("maxLimitRequestRatio", ratio, detail);
        }
    }
    let may_differ = is_native(resource) && !is_huge_page(resource);
    if let Some((limit, value)) = default.zip(request).filter(|(limit, value)| !may_differ && limit != value) {
        let detail = format!("default value {limit} must equal to defaultRequest value {value} in {resource}");
        reject("defaultRequest", request, detail);
    }
}
