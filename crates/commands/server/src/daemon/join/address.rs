//! A managed server's name and addresses: from the flags, else as at its last start, else detected.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use api::browser::is_loopback;
use data_dir::server_record::{AddressSource, Record, Settings};
use exit_code::Failure;

/// The flags that [`Settings`] remembers.
#[derive(Clone, Debug, Default)]
pub struct Given {
    pub name: Option<String>,
    pub advertise_address: Option<String>,
    pub advertise_api: Option<String>,
    pub advertise_client: Option<String>,
    pub listen_api: Option<String>,
    pub listen_client: Option<String>,
    pub listen_peer: Option<String>,
}

/// The parser of `--advertise-address`.
pub fn host(text: &str) -> Result<String, &'static str> {
    const EXPECTED: &str = "expected a unicast IP address or a DNS name, without a scheme or port";
    let name = text.to_ascii_lowercase();
    match text.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(ip) if ip.is_unspecified() || ip.is_multicast() => Err(EXPECTED),
        Ok(ip) => Ok(ip.to_string()),
        Err(_) if is_dns_name(&name) => Ok(name),
        Err(_) => Err(EXPECTED),
    }
}

/// A name whose last label is a number is a mistyped IP address.
pub fn is_dns_name(name: &str) -> bool {
    let is_numeric = name.rsplit('.').next().is_some_and(|label| label.bytes().all(|byte| byte.is_ascii_digit()));
    !is_numeric && api::names::dns_subdomain(name).is_empty()
}

/// The host as it is written before a port.
pub fn bracketed(host: &str) -> String {
    if host.contains(':') { format!("[{host}]") } else { host.to_owned() }
}

/// The source address toward the servers at `urls`; without any, the address that other machines most likely reach.
pub fn detect(urls: &[String]) -> IpAddr {
    if !urls.is_empty() {
        return agent::node::address::detect(urls);
    }
    agent::node::address::of_this_machine().unwrap_or(Ipv4Addr::LOCALHOST.into())
}

/// `name` and `detect` supply what neither the flags nor the last start say.
pub fn resolve(
    given: &Given,
    last: Option<&Settings>,
    name: impl FnOnce() -> Result<String, Failure>,
    detect: impl FnOnce() -> IpAddr,
) -> Result<Settings, Failure> {
    let listening = [&given.listen_peer, &given.listen_api].into_iter().flatten().find_map(|address| {
        Some(address.parse::<SocketAddr>().ok()?.ip()).filter(|ip| !ip.is_unspecified()).map(|ip| ip.to_string())
    });
    let address = given.advertise_address.clone().or_else(|| Some(last?.advertise_address.clone())).or(listening);
    let address = address.unwrap_or_else(|| detect().to_string());
    let name = given.name.clone().or_else(|| Some(last?.name.clone())).map_or_else(name, Ok)?;
    // What was remembered for another address no longer applies, except the ports.
    let unmoved = last.filter(|last| last.advertise_address == address);
    let listen = |given: &Option<String>, remembered: fn(&Settings) -> &String, default: u16| {
        let port = last.and_then(|last| port(remembered(last)));
        match (given, unmoved) {
            // The other servers know the port that was picked at the first start.
            (Some(given), _) => {
                given.strip_suffix(":0").zip(port).map_or(given.clone(), |(host, port)| format!("{host}:{port}"))
            }
            (None, Some(last)) => remembered(last).clone(),
            (None, None) => format!("{}:{}", interface(&address), port.unwrap_or(default)),
        }
    };
    Ok(Settings {
        name,
        advertise_api: given.advertise_api.clone().or_else(|| unmoved?.advertise_api.clone()),
        advertise_client: given.advertise_client.clone().or_else(|| unmoved?.advertise_client.clone()),
        listen_api: listen(&given.listen_api, |last| &last.listen_api, 6443),
        listen_client: listen(&given.listen_client, |last| &last.listen_client, 2379),
        listen_peer: listen(&given.listen_peer, |last| &last.listen_peer, 2380),
        advertise_address: address,
    })
}

/// Where the resolved `address` came from.
pub fn source(given: &Given, last: Option<&Record>, address: &str) -> AddressSource {
    let before = last.filter(|last| last.settings.advertise_address == address).map(|last| last.address_source);
    let Given { listen_peer, listen_api, listen_client, advertise_api, advertise_client, .. } = given;
    let mut flags = [listen_peer, listen_api, listen_client, advertise_api, advertise_client].into_iter().flatten();
    let is_given = given.advertise_address.is_some()
        || flags.any(|flag| flag.trim_start_matches("https://").starts_with(&format!("{}:", bracketed(address))));
    match before {
        None if !is_given => AddressSource::Detected { previous: None },
        Some(detected @ AddressSource::Detected { .. }) if !is_given => detected,
        _ if address.parse().is_ok_and(agent::node::address::is_own) => AddressSource::Flag,
        Some(AddressSource::Detected { .. }) => AddressSource::Flag,
        before => before.unwrap_or(AddressSource::External),
    }
}

fn port(address: &str) -> Option<u16> {
    address.rsplit_once(':')?.1.parse().ok()
}

/// Where a server with this address listens: on all interfaces, unless the address is loopback.
fn interface(address: &str) -> String {
    match address {
        "localhost" => "127.0.0.1".to_owned(),
        _ if is_loopback(address) => bracketed(address),
        _ if address.contains(':') => "[::]".to_owned(),
        _ => "0.0.0.0".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(given: &Given, last: Option<&Settings>) -> Settings {
        resolve(given, last, || Ok("host".into()), || [10, 0, 0, 7].into()).unwrap()
    }

    fn summary(settings: &Settings) -> String {
        let Settings { name, advertise_address, listen_api, listen_peer, .. } = settings;
        format!("{name} {advertise_address} {listen_api} {listen_peer}")
    }

    #[test]
    fn the_first_start_needs_no_flags() {
        let some = |text: &str| Some(text.to_owned());
        for (given, expected) in [
            (Given::default(), "host 10.0.0.7 0.0.0.0:6443 0.0.0.0:2380"),
            (
                Given { listen_api: some("127.0.0.2:1"), ..Given::default() },
                "host 127.0.0.2 127.0.0.2:1 127.0.0.2:2380",
            ),
            (Given { listen_api: some("0.0.0.0:1"), ..Given::default() }, "host 10.0.0.7 0.0.0.0:1 0.0.0.0:2380"),
            (Given { advertise_address: some("fd00::1"), ..Given::default() }, "host fd00::1 [::]:6443 [::]:2380"),
        ] {
            assert_eq!(summary(&settings(&given, None)), expected);
        }
    }

    #[test]
    fn later_starts_keep_the_first_settings_unless_a_flag_differs() {
        let some = |text: &str| Some(text.to_owned());
        let last = settings(&Given { name: some("a"), listen_peer: some("127.0.0.1:77"), ..Given::default() }, None);
        assert_eq!(settings(&Given::default(), Some(&last)), last);
        assert_eq!(settings(&Given { listen_peer: some("127.0.0.1:0"), ..Given::default() }, Some(&last)), last);
        let moved = settings(&Given { advertise_address: some("a.example"), ..Given::default() }, Some(&last));
        assert_eq!(summary(&moved), "a a.example 0.0.0.0:6443 0.0.0.0:77");
    }

    #[test]
    fn an_address_is_an_ip_or_a_name() {
        assert_eq!(host("[FD00::1]").as_deref(), Ok("fd00::1"));
        assert_eq!(host("A.example").as_deref(), Ok("a.example"));
        for text in ["", "0.0.0.0", "10.0.0.256", "10.0.0.1:6443", "https://a", "a b"] {
            assert!(host(text).is_err(), "{text}");
        }
    }

    #[test]
    fn only_an_address_that_no_flag_has_named_counts_as_detected() {
        use AddressSource::{Detected, External, Flag, Unknown};
        let (own, absent, detected) = ("127.0.0.1", "203.0.113.9", Detected { previous: None });
        let in_url = Given { advertise_api: Some(format!("https://{own}:6443")), ..Given::default() };
        assert_eq!(source(&in_url, None, own), Flag);
        for (address, has_flag, before, expected) in [
            (own, false, None, detected),
            (absent, false, Some(detected), detected),
            (absent, true, Some(detected), Flag),
            (own, true, None, Flag),
            (absent, false, Some(Flag), Flag),
            (absent, true, None, External),
            (absent, false, Some(Unknown), Unknown),
            (own, false, Some(Unknown), Flag),
        ] {
            let flag = Given { advertise_address: Some(address.into()), ..Given::default() };
            let record = Record::new(data_dir::server_record::Origin::Init, settings(&flag, None));
            let last = before.map(|address_source| Record { address_source, ..record });
            let given = if has_flag { flag } else { Given::default() };
            assert_eq!(source(&given, last.as_ref(), address), expected, "{address} {has_flag} {before:?}");
        }
    }
}
