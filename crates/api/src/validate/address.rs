//! IP addresses and ports of Services and their backends.

use std::net::IpAddr;

use super::complain;
use crate::field::{Error, Errors, Path};
use crate::names;

/// Parses an address strictly: no leading zeros, and no IPv4-mapped IPv6.
pub(crate) fn ip(text: &str, at: &Path<'_>, errors: &mut Errors) -> Option<IpAddr> {
    let detail = match text.parse::<IpAddr>() {
        Ok(ip) if ip.to_canonical() == ip => return Some(ip),
        Ok(_) => "must not be an IPv4-mapped IPv6 address",
        Err(_) => "must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)",
    };
    errors.push(Error::invalid(at, text, detail));
    None
}

/// Why `ip` cannot be a backend of a Service. Loopback addresses depend on the writer: see
/// [`crate::kinds::endpoints::loopback_errors`].
pub(crate) fn backend_problem(ip: IpAddr) -> Option<String> {
    let (link_local, multicast) = match ip {
        IpAddr::V4(ip) => (ip.is_link_local(), ip.octets()[..3] == [224, 0, 0]),
        IpAddr::V6(ip) => (ip.is_unicast_link_local(), ip.segments()[0] & 0xff0f == 0xff02),
    };
    if ip.is_unspecified() {
        Some(format!("may not be unspecified ({ip})"))
    } else if link_local {
        Some("may not be in the link-local range (169.254.0.0/16, fe80::/10)".to_owned())
    } else {
        multicast.then(|| "may not be in the link-local multicast range (224.0.0.0/24, ff02::/10)".to_owned())
    }
}

/// Validates the address of a backend, and returns it if it is well-formed.
pub(crate) fn backend(text: &str, at: &Path<'_>, errors: &mut Errors) -> Option<IpAddr> {
    let ip = ip(text, at, errors)?;
    errors.extend(backend_problem(ip).map(|problem| Error::invalid(at, text, &problem)));
    Some(ip)
}

/// `at` is the port.
pub(crate) fn app_protocol(protocol: Option<&str>, at: &Path<'_>, errors: &mut Errors) {
    if let Some(protocol) = protocol {
        complain(names::label_key(protocol), protocol, &at.child("appProtocol"), errors);
    }
}
