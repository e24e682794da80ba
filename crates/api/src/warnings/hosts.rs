//! Finds the names of Services in variables and arguments.

use crate::cluster_dns::DOMAIN;
use crate::names;

/// URL schemes whose authority is a host. In `s3://name` it is not.
const SCHEMES: [&str; 18] = [
    "amqp",
    "bolt",
    "clickhouse",
    "grpc",
    "http",
    "https",
    "mariadb",
    "mongodb",
    "mysql",
    "nats",
    "neo4j",
    "postgres",
    "postgresql",
    "redis",
    "spark",
    "sqlserver",
    "tcp",
    "ws",
];

/// A host name that cluster DNS would resolve as a Service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Host<'a> {
    pub service: &'a str,
    /// `None` for a short name, which means the Pod's namespace.
    pub namespace: Option<&'a str>,
}

/// The hosts in `text`, which is the value of `variable`, or an argument if that is empty. A name that is built from other variables
/// is not recognized.
pub(super) fn hosts<'a>(variable: &str, text: &'a str) -> impl Iterator<Item = Host<'a>> + use<'a> {
    let is_part = |c: char| c.is_alphanumeric() || "-._$%)}".contains(c);
    let qualified = text.split(move |c| !is_part(c)).filter_map(qualified);
    let whole = (variable.ends_with("_HOST") || variable == "PGHOST").then_some(text);
    let authorities = text.match_indices("://").filter_map(move |(at, _)| authority(&text[..at], &text[at + 3..]));
    qualified.chain(whole.into_iter().chain(authorities).filter_map(short))
}

/// `[POD.]SERVICE.NAMESPACE.svc[.cluster.local]`.
fn qualified(word: &str) -> Option<Host<'_>> {
    let word = word.trim_end_matches(['.', ')', '}']);
    let word = word.strip_suffix(DOMAIN).and_then(|rest| rest.strip_suffix('.')).unwrap_or(word);
    let mut labels = word.strip_suffix(".svc")?.rsplit('.');
    let (namespace, service) = (labels.next()?, labels.next()?);
    (is_label(namespace) && is_label(service)).then_some(Host { service, namespace: Some(namespace) })
}

/// The host and port of a URL, given the text on both sides of its `://`.
fn authority<'a>(before: &str, after: &'a str) -> Option<&'a str> {
    let scheme = before.rsplit(|c: char| !c.is_ascii_alphanumeric() && c != '+').next()?;
    // SQLAlchemy appends its driver: `postgresql+asyncpg`.
    let scheme = scheme.split('+').next()?;
    let authority = after.split(|c: char| c.is_whitespace() || "/?#;,\"'".contains(c)).next()?;
    authority.rsplit('@').next().filter(|_| SCHEMES.contains(&scheme))
}

/// `SERVICE[:PORT]`.
fn short(authority: &str) -> Option<Host<'_>> {
    let (service, port) = authority.split_once(':').unwrap_or((authority, "0"));
    let is_name = service.starts_with(|c: char| c.is_ascii_lowercase()) && is_label(service);
    let is_other = matches!(service, "localhost" | "true" | "false" | "none");
    (is_name && !is_other && port.parse::<u16>().is_ok()).then_some(Host { service, namespace: None })
}

fn is_label(text: &str) -> bool {
    names::dns_label(text).is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(variable: &str, text: &str) -> Vec<String> {
        hosts(variable, text).map(|host| format!("{}/{}", host.namespace.unwrap_or_default(), host.service)).collect()
    }

    #[test]
    fn names_of_services_are_found() {
        for (variable, text, expected) in [
            ("", "pg_dump -h db.data.svc.cluster.local -U app", "data/db"),
            ("URL", "postgres://u:p@db-0.db.data.svc:5432/app", "data/db"),
            ("", "${HOST:=db.data.svc.cluster.local.}", "data/db"),
            ("", "x=$(dig db.data.svc)", "data/db"),
            ("DB_HOST", "postgres", "/postgres"),
            ("REDIS_HOST", "redis:6379", "/redis"),
            ("URL", "postgresql+asyncpg://u:p@db:5432/app", "/db"),
            ("", "curl \"http://api/health\"", "/api"),
            ("URL", "jdbc:mysql://mysql:3306", "/mysql"),
        ] {
            assert_eq!(found(variable, text), [expected], "{text}");
        }
    }

    #[test]
    fn other_text_is_not_a_service() {
        for text in [
            "db.$(NAMESPACE).svc",
            "${PREFIX}db.data.svc",
            "$name.data.svc",
            "db.data.svc.example.com",
            "db.data.svccluster.local",
            "data.svc",
            "s3://bucket/key",
            "http://localhost:8080",
            "https://example.com",
            "http://$HOST/",
            "postgres://user:pass/word@example.com",
            "0.0.0.0",
            "ü://ü.ü.svc",
            "://",
        ] {
            assert_eq!(found("DB_HOST", text), [""; 0], "{text}");
        }
        assert_eq!(found("DB_USER", "postgres"), [""; 0]);
    }
}
