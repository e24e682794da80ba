//! The health findings as a metric.
//!
//! The label `subject` lets an alert name the machine, and keeps the short outages of a rolling restart from adding up to one
//! long one.

use std::collections::BTreeSet;
use std::fmt;

use api::findings::{Finding, Kind};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;

use super::monitor::Findings;

/// Machines that get a series of their own, for each kind.
const SUBJECTS_MAX: usize = 10;

struct Sample {
    subject: String,
    count: usize,
}

impl Collector for Findings {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let Some(findings) = self.latest() else { return Ok(()) };
        let help = "Errors and warnings of raftsman status, as this server sees them. Up to 10 machines of each kind are \
                    named in subject, and the series without one counts the rest.";
        let mut family = encoder.encode_descriptor("raftsman_health_findings", help, None, MetricType::Gauge)?;
        for kind in Kind::ALL.iter().filter(|kind| kind.is_monitored()) {
            for Sample { subject, count } in samples(&findings, *kind) {
                let labels =
                    [("kind", kind.name()), ("severity", kind.severity().name()), ("subject", subject.as_str())];
                ConstGauge::new(count as i64).encode(family.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }
}

fn samples(findings: &[Finding], kind: Kind) -> Vec<Sample> {
    let of_kind = || findings.iter().filter(|finding| finding.kind == kind);
    let subjects = BTreeSet::from_iter(of_kind().flat_map(|finding| &finding.subjects));
    // The members of an external etcd can have any name, and such characters would break the whole scrape.
    let is_plain = |name: &String| !name.contains(['"', '\\', '\n']);
    let named = subjects.iter().map(ToString::to_string).filter(is_plain).take(SUBJECTS_MAX);
    let mut samples = Vec::from_iter(named.map(|subject| Sample { subject, count: 1 }));
    let cluster_wide = of_kind().filter(|finding| finding.subjects.is_empty()).count();
    samples.push(Sample { subject: String::new(), count: subjects.len() - samples.len() + cluster_wide });
    samples
}

#[cfg(test)]
mod tests {
    use api::findings::Subject;

    use super::*;

    #[test]
    fn the_series_are_bounded_and_add_up() {
        let subjects = (0..5000).map(|index| Subject::Node(format!("n{index}"))).collect();
        let findings = [Finding { subjects, ..Finding::new(Kind::NodeNotReady, "") }, Finding::new(Kind::NoQuorum, "")];
        let counts = |kind| Vec::from_iter(samples(&findings, kind).iter().map(|sample| sample.count));
        assert_eq!(counts(Kind::NodeNotReady), [1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 4990]);
        assert_eq!(counts(Kind::NoQuorum), [1]);
        assert_eq!(counts(Kind::Alarm), [0]);
    }
}
