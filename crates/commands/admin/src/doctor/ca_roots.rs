//! The system's CA roots, by which the agent verifies registries.

use server::needs::NodeNeeds;

use super::report::Check;

const NAME: &str = "ca-roots";

pub struct Facts {
    roots: usize,
    /// Variables that are set, and so replace the system's locations.
    overrides: Vec<&'static str>,
}

pub fn gather() -> Facts {
    let roots = http_client::Trust::system().roots().len();
    let overrides = ["SSL_CERT_FILE", "SSL_CERT_DIR"].into_iter().filter(|name| std::env::var_os(name).is_some());
    Facts { roots, overrides: overrides.collect() }
}

pub fn judge(node: &NodeNeeds, facts: &Facts) -> Check {
    if facts.roots > 0 {
        return Check::ok(NAME, format!("CA root certificates found: {}", facts.roots));
    }
    let fix = if facts.overrides.is_empty() {
        "install the ca-certificates package, or name a PEM bundle with --registry-ca".to_owned()
    } else {
        format!(
            "unset or correct {}; the system's ca-certificates are not read otherwise",
            facts.overrides.join(" and ")
        )
    };
    let none = "no CA root certificates found";
    if !node.pulls_images {
        Check::warning(NAME, format!("{none}: images can come from --image-root only"), fix)
    } else if node.has_registry_ca {
        Check::warning(NAME, format!("{none}: only registries signed by --registry-ca are trusted"), fix)
    } else {
        Check::failure(NAME, format!("{none}: every image pull over HTTPS fails"), fix)
    }
}

#[cfg(test)]
mod tests {
    use super::super::report::Status;
    use super::*;

    #[test]
    fn missing_roots_fail_only_a_node_that_depends_on_them() {
        let judged = |roots, overrides: &[&'static str], pulls_images, has_registry_ca| {
            let node = NodeNeeds {
                thresholds: Vec::new(),
                mounts_overlays: true,
                pulls_images,
                has_registry_ca,
                pod_network: None,
                resolv_conf: Default::default(),
            };
            judge(&node, &Facts { roots, overrides: overrides.to_vec() })
        };
        judged(140, &[], true, false).assert(Status::Ok, &["140"]);
        judged(0, &[], true, false).assert(Status::Failure, &["install the ca-certificates"]);
        judged(0, &["SSL_CERT_FILE"], true, false).assert(Status::Failure, &["correct SSL_CERT_FILE"]);
        judged(0, &[], true, true).assert(Status::Warning, &["signed by --registry-ca"]);
        judged(0, &[], false, false).assert(Status::Warning, &["--image-root"]);
    }
}
