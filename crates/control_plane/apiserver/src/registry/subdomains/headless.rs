//! Which Pods a headless Service gives names to, by Kubernetes' rules.

use std::net::IpAddr;

use api::condition;
use api::meta::Object;
use api::pod_phase::Phase;
use api::selector::LabelSelector;
use proto::core_v1::{Pod, Service};
use proto::meta_v1;
use proto::raftsman_v1::PodPeer;

/// A Service without an address of its own, as far as it gives names.
pub(super) struct Headless {
    name: String,
    pub selector: LabelSelector,
    /// Pods have their names before they are ready, too.
    names_unready: bool,
}

impl Headless {
    /// `None`: this Service gives Pods no names.
    pub fn of(service: &Service) -> Option<Headless> {
        let spec = service.spec.as_ref().filter(|spec| spec.cluster_ip == "None" && !spec.selector.is_empty())?;
        let selector = meta_v1::LabelSelector { match_labels: spec.selector.clone(), ..Default::default() };
        Some(Headless {
            name: service.name().to_string(),
            selector: LabelSelector::from_meta(Some(&selector)).ok()?,
            names_unready: spec.publish_not_ready_addresses,
        })
    }

    /// How others find a Pod of the Service's namespace: by the Service's name, and by its own where it has one in this subdomain.
    /// `None`: they don't.
    pub fn peer(&self, pod: &Pod) -> Option<PodPeer> {
        let (spec, status) = (pod.spec.as_ref()?, pod.status.as_ref()?);
        let is_over = Phase::of(&status.phase).has_ended();
        let is_ready = condition::is_true(&status.conditions, "Ready") && !pod.is_deleting();
        let is_found = self.selector.matches(&pod.meta().labels)
            // A node says what its Pods' addresses are. It must not say anything else to other nodes.
            && status.pod_ip.parse::<IpAddr>().is_ok()
            && !is_over
            && (is_ready || self.names_unready);
        let hostname = if spec.subdomain == self.name { spec.hostname.clone() } else { String::new() };
        is_found.then(|| PodPeer { hostname, ip: status.pod_ip.clone() })
    }
}

#[cfg(test)]
mod tests {
    use proto::core_v1::{PodCondition, PodSpec, PodStatus, ServiceSpec};
    use proto::meta_v1::{ObjectMeta, Time};

    use super::*;

    fn meta(name: &str, label: &str) -> Option<ObjectMeta> {
        let labels = [("app".to_string(), label.to_string())].into();
        Some(ObjectMeta { name: name.into(), namespace: "n".into(), labels, ..ObjectMeta::default() })
    }

    fn service(change: impl Fn(&mut ServiceSpec)) -> Service {
        let selector = [("app".to_string(), "a".to_string())].into();
        let mut spec = ServiceSpec { cluster_ip: "None".into(), selector, ..ServiceSpec::default() };
        change(&mut spec);
        Service { metadata: meta("job", ""), spec: Some(spec), ..Service::default() }
    }

    fn pod(change: impl Fn(&mut ObjectMeta, &mut PodSpec, &mut PodStatus)) -> Pod {
        let ready = PodCondition { r#type: "Ready".into(), status: "True".into(), ..PodCondition::default() };
        let mut metadata = meta("p", "a").unwrap_or_default();
        let mut spec = PodSpec { hostname: "job-0".into(), subdomain: "job".into(), ..PodSpec::default() };
        let mut status = PodStatus {
            phase: "Running".into(),
            pod_ip: "10.0.0.1".into(),
            conditions: vec![ready],
            ..PodStatus::default()
        };
        change(&mut metadata, &mut spec, &mut status);
        Pod { metadata: Some(metadata), spec: Some(spec), status: Some(status) }
    }

    #[test]
    fn a_pod_is_found_when_all_of_it_fits() {
        let plain = service(|_| {});
        let found = |service: &Service, pod: Pod| Headless::of(service).and_then(|headless| headless.peer(&pod));
        let peer = |hostname: &str| Some(PodPeer { hostname: hostname.into(), ip: "10.0.0.1".into() });
        assert_eq!(found(&plain, pod(|_, _, _| {})), peer("job-0"));
        assert_eq!(found(&plain, pod(|_, spec, _| spec.hostname.clear())), peer(""));
        assert_eq!(found(&plain, pod(|_, spec, _| spec.subdomain = "other".into())), peer(""));
        for (why, other) in [
            ("the selector", pod(|meta, _, _| meta.labels.clear())),
            ("the address", pod(|_, _, status| status.pod_ip.clear())),
            ("another line", pod(|_, _, status| status.pod_ip += "\n10.0.0.2\tother")),
            ("its end", pod(|_, _, status| status.phase = "Succeeded".into())),
        ] {
            assert_eq!(found(&plain, other.clone()), None, "{why}");
            let early = service(|spec| spec.publish_not_ready_addresses = true);
            assert_eq!(found(&early, other), None, "{why}");
        }
        assert_eq!(found(&service(|spec| spec.cluster_ip = "10.1.1.1".into()), pod(|_, _, _| {})), None);
        assert_eq!(found(&service(|spec| spec.selector.clear()), pod(|_, _, _| {})), None);
    }

    #[test]
    fn a_pod_that_is_not_ready_has_a_name_only_where_the_service_says_so() {
        let early = service(|spec| spec.publish_not_ready_addresses = true);
        let starting = pod(|_, _, status| status.conditions.clear());
        let ending = pod(|meta, _, _| meta.deletion_timestamp = Some(Time { seconds: Some(1), nanos: None }));
        for pod in [starting, ending] {
            let found = |service: &Service| Headless::of(service).and_then(|headless| headless.peer(&pod)).is_some();
            assert!(!found(&service(|_| {})) && found(&early), "{pod:?}");
        }
    }
}
