//! What the checks look at, and the phrases that their messages share.

use std::collections::BTreeSet;

use proto::core_v1::{Container, PodSecurityContext, PodSpec, SecurityContext};
use proto::meta_v1::ObjectMeta;

use super::Violation;

/// A Pod or Pod template, and the minor version of the standard that it is checked against.
pub(super) struct Subject<'a> {
    pub metadata: Option<&'a ObjectMeta>,
    pub spec: &'a PodSpec,
    pub minor: u64,
}

/// Init containers, then the others. [`super::evaluate`] appends ephemeral containers to those.
pub(super) fn containers(spec: &PodSpec) -> impl Iterator<Item = &Container> {
    spec.init_containers.iter().chain(&spec.containers)
}

/// The places in a Pod that have forbidden values, and those values.
#[derive(Default)]
pub(super) struct Offenders<'a> {
    pub pod: bool,
    pub containers: Vec<&'a str>,
    pub values: BTreeSet<String>,
}

impl<'a> Subject<'a> {
    pub fn context(&self) -> Option<&'a PodSecurityContext> {
        self.spec.security_context.as_ref()
    }

    pub fn annotations(&self) -> impl Iterator<Item = (&'a String, &'a String)> + use<'a> {
        self.metadata.into_iter().flat_map(|metadata| &metadata.annotations)
    }

    /// The names of the containers whose security context, which may be absent, matches.
    pub fn containers_where(&self, matches: impl Fn(Option<&SecurityContext>) -> bool) -> Vec<&'a str> {
        let matching = containers(self.spec).filter(|container| matches(container.security_context.as_deref()));
        matching.map(|container| container.name.as_str()).collect()
    }

    /// The containers for which `forbidden` returns values.
    pub fn offenders<V>(&self, forbidden: impl Fn(&'a Container) -> V) -> Offenders<'a>
    where
        V: IntoIterator<Item: ToString>,
    {
        let mut offenders = Offenders::default();
        for container in containers(self.spec) {
            let mut values = forbidden(container).into_iter().map(|value| value.to_string()).peekable();
            if values.peek().is_some() {
                offenders.containers.push(container.name.as_str());
                offenders.values.extend(values);
            }
        }
        offenders
    }

    /// The same for a setting that both the Pod's and a container's security context have.
    pub fn setters<T: ToString>(
        &self,
        of_pod: impl Fn(&'a PodSecurityContext) -> Option<T>,
        of_container: impl Fn(&'a SecurityContext) -> Option<T>,
    ) -> Offenders<'a> {
        let mut offenders = self.offenders(|container| container.security_context.as_deref().and_then(&of_container));
        if let Some(value) = self.context().and_then(of_pod) {
            offenders.pod = true;
            offenders.values.insert(value.to_string());
        }
        offenders
    }
}

impl Offenders<'_> {
    pub fn any(self) -> Option<Self> {
        (self.pod || !self.containers.is_empty()).then_some(self)
    }

    /// `pod`, `containers "a", "b"`, or both.
    pub fn places(&self) -> Vec<String> {
        let containers = (!self.containers.is_empty()).then(|| named("container", &self.containers));
        self.pod.then(|| "pod".to_owned()).into_iter().chain(containers).collect()
    }

    /// `pod and container "a"`.
    pub fn who(&self) -> String {
        self.places().join(" and ")
    }
}

pub(super) fn violation(reason: &'static str, detail: String) -> Option<Violation> {
    Some(Violation { reason, detail })
}

pub(super) fn non_empty<T>(items: Vec<T>) -> Option<Vec<T>> {
    (!items.is_empty()).then_some(items)
}

/// `"a", "b"`, without escapes.
pub(super) fn quoted(items: impl IntoIterator<Item: AsRef<str>>) -> String {
    items.into_iter().map(|item| format!("\"{}\"", item.as_ref())).collect::<Vec<_>>().join(", ")
}

/// `volume`, or `volumes` unless there is exactly one.
pub(super) fn plural(noun: &str, count: usize) -> String {
    if count == 1 { noun.to_owned() } else { format!("{noun}s") }
}

/// `containers "a", "b"`.
pub(super) fn named(noun: &str, names: &[impl AsRef<str>]) -> String {
    format!("{} {}", plural(noun, names.len()), quoted(names))
}

/// `container "a" uses` or `containers "a", "b" use`.
pub(super) fn users(noun: &str, names: &[&str]) -> String {
    format!("{} {}", named(noun, names), if names.len() == 1 { "uses" } else { "use" })
}
