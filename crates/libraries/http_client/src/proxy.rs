//! Chooses the proxy for a URL. `NO_PROXY` has the syntax of Go programs, because machines share it with kubectl and Docker.

use std::net::IpAddr;

use ipnet::IpNet;
use reqwest::Url;

/// The proxy for `url` according to the environment. A proxy cannot reach this host's loopback addresses.
pub(crate) fn choose(url: &Url, variable: impl Fn(&str) -> Option<String>) -> Option<String> {
    let get = |name: &str| {
        let names = [name.to_uppercase(), name.to_owned()];
        names.iter().filter_map(|name| variable(name)).find(|value| !value.is_empty())
    };
    let (host, port) = (url.host_str()?, url.port_or_known_default()?);
    let excluded = get("no_proxy").unwrap_or_default().to_lowercase();
    if is_loopback(host) || excluded.split(',').any(|entry| matches(entry.trim(), host, port)) {
        return None;
    }
    get(&format!("{}_proxy", url.scheme())).or_else(|| get("all_proxy"))
}

fn matches(entry: &str, host: &str, port: u16) -> bool {
    if entry == "*" {
        return true;
    }
    let pattern = match entry.rsplit_once(':').filter(|(name, _)| name.ends_with(']') || !name.contains(':')) {
        Some((name, wanted)) if wanted.is_empty() || wanted.parse() == Ok(port) => name,
        Some(_) => return false,
        None => entry,
    };
    if let Some(ip) = address(host).map(|ip| ip.to_canonical()) {
        return address(pattern) == Some(ip) || entry.parse::<IpNet>().is_ok_and(|range| range.contains(&ip));
    }
    // Unlike in Go, and as in curl, `.example.com` also matches `example.com`.
    let pattern = pattern.strip_prefix('.').unwrap_or(pattern);
    let parent = pattern.strip_prefix("*.").unwrap_or(pattern);
    host == pattern || (!parent.is_empty() && host.ends_with(&format!(".{parent}")))
}

fn address(host: &str) -> Option<IpAddr> {
    host.trim_matches(['[', ']']).parse().ok()
}

/// Whether `host` is `localhost` or a loopback address, with or without brackets. Names are not resolved.
pub fn is_loopback(host: &str) -> bool {
    host == "localhost" || address(host).is_some_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(url: &str, variables: &[(&str, &str)]) -> Option<String> {
        let variable = |name: &str| variables.iter().find(|(key, _)| *key == name).map(|(_, value)| value.to_string());
        choose(&url.parse().unwrap(), variable)
    }

    #[test]
    fn no_proxy_has_the_syntax_of_go() {
        for (no_proxy, direct, proxied) in [
            ("corp.example", "corp.example a.b.corp.example:1", "mycorp.example corp.example.org"),
            (".corp.example", "a.corp.example corp.example", "mycorp.example"),
            ("x, *.CORP.example ,", "A.corp.example", "corp.example other."),
            ("a.example:9000,b.example:443", "a.example:9000 b.example", "a.example b.example:9000"),
            ("x,*", "192.0.2.1 [2001:db8::1] a.example", ""),
            ("192.0.2.1,192.0.2.2:9000,2.3", "192.0.2.1:1 192.0.2.2:9000", "192.0.2.2 192.0.2.3"),
            ("192.0.2.9/24,2001:db8::/64", "192.0.2.1 [2001:db8::1]", "198.51.100.1 a.example"),
            ("2001:db8::1,[2001:db8::2]:9000", "[2001:db8::1] [2001:db8::2]:9000", "[2001:db8::2]"),
            (":443,.,a.example:x", "localhost 127.0.0.2 [::1]", "a.example"),
        ] {
            let is_direct =
                |host| chosen(&format!("https://{host}"), &[("HTTPS_PROXY", "p"), ("NO_PROXY", no_proxy)]).is_none();
            assert!(direct.split_whitespace().all(is_direct), "{no_proxy}: {direct}");
            assert!(!proxied.split_whitespace().any(is_direct), "{no_proxy}: {proxied}");
        }
    }

    #[test]
    fn the_first_variable_that_is_not_empty_wins() {
        let variables = [("HTTPS_PROXY", ""), ("https_proxy", "tls"), ("ALL_PROXY", "all"), ("all_proxy", "x")];
        assert_eq!(chosen("https://a.example", &variables).unwrap(), "tls");
        assert_eq!(chosen("http://a.example", &variables).unwrap(), "all");
        assert_eq!(chosen("https://a.example", &[("HTTP_PROXY", "p")]), None);
    }

    #[test]
    fn only_literal_loopback_hosts_count() {
        assert_eq!(["localhost", "127.1.2.3", "::1", "[::1]"].map(is_loopback), [true; 4]);
        assert_eq!(["", "localhost.example", "127.0.0.1.example", "0.0.0.0", "[::]"].map(is_loopback), [false; 5]);
    }
}
