//! A Pod's hostname, as the kubelet forms it.

use api::cluster_dns::DOMAIN;
use api::pod_spec as spec;
use proto::core_v1::Pod;

/// A host name has at most 63 letters.
const HOSTNAME_MAX: usize = 63;

/// The kernel takes no longer one.
const OWN_NAME_MAX: usize = 64;

/// What a container is told when it asks for its host's name. Errors are the message of `CreateContainerConfigError`.
pub fn own_name(pod: &Pod) -> Result<String, String> {
    let (spec, short) = (spec(pod), hostname(pod));
    if spec.set_hostname_as_fqdn != Some(true) || spec.subdomain.is_empty() || spec.hostname_override.is_some() {
        return Ok(short);
    }
    let name = format!("{short}.{}.{}.svc.{DOMAIN}", spec.subdomain, namespace(pod));
    match name.len() {
        ..=OWN_NAME_MAX => Ok(name),
        length => Err(format!(
            "failed to construct FQDN from Pod hostname and cluster domain, FQDN {name} is too long \
             ({OWN_NAME_MAX} characters is the max, {length} characters requested)"
        )),
    }
}

/// Without the domain.
pub fn hostname(pod: &Pod) -> String {
    let spec = spec(pod);
    let of_pod = pod.metadata.as_ref().map_or("", |metadata| &metadata.name);
    let own = if spec.hostname.is_empty() { of_pod } else { &spec.hostname };
    let name = spec.hostname_override.as_deref().unwrap_or(own);
    name[..name.len().min(HOSTNAME_MAX)].trim_end_matches(['-', '.']).to_owned()
}

pub fn namespace(pod: &Pod) -> &str {
    pod.metadata.as_ref().map_or("", |metadata| &metadata.namespace)
}

#[cfg(test)]
mod tests {
    use proto::core_v1::PodSpec;
    use proto::meta_v1::ObjectMeta;

    use super::*;

    #[test]
    fn a_long_name_is_cut() {
        let metadata =
            ObjectMeta { name: format!("a{}", "-b".repeat(40)), namespace: "n".into(), ..Default::default() };
        let pod = Pod { metadata: Some(metadata), ..Pod::default() };
        assert_eq!(hostname(&pod), format!("a{}", "-b".repeat(31)));
    }

    #[test]
    fn a_container_is_told_the_name_that_its_pod_asks_for() {
        let metadata = ObjectMeta { name: "p".into(), namespace: "n".into(), ..Default::default() };
        let mut pod = Pod { metadata: Some(metadata), spec: Some(PodSpec::default()), ..Pod::default() };
        let mut with = |change: fn(&mut PodSpec)| {
            change(pod.spec.get_or_insert_default());
            own_name(&pod)
        };
        assert_eq!(with(|spec| spec.subdomain = "s".into()), Ok("p".into()));
        assert_eq!(with(|spec| spec.set_hostname_as_fqdn = Some(true)), Ok("p.s.n.svc.cluster.local".into()));
        assert!(with(|spec| spec.hostname = "h".repeat(50)).unwrap_err().contains("is too long (64 characters"));
        assert_eq!(with(|spec| spec.hostname_override = Some("any.name".into())), Ok("any.name".into()));
    }
}
