//! A metric family that is a function of one object.

use std::fmt;

use api::meta::Object;
use api::proto::batch_v1::JobVerdict;
use api::proto::meta_v1::Time;
use api::verdict::Verdict;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

/// Users write some label values, such as a schedule or the name of an owner.
const LABEL_BYTES_MAX: usize = 253;

/// The labels beside those that name the object, and the value.
pub type Sample<'a> = (Vec<(&'static str, &'a str)>, i64);

pub struct Family<K> {
    /// A name that ends in `_total` is a counter's.
    pub name: &'static str,
    pub help: &'static str,
    pub samples: for<'a> fn(&'a K) -> Vec<Sample<'a>>,
}

/// One sample without further labels, or none.
pub fn value<'a>(value: Option<impl Into<i64>>) -> Vec<Sample<'a>> {
    value.map(|value| (Vec::new(), value.into())).into_iter().collect()
}

/// The same for a time, as Unix seconds.
pub fn time<'a>(time: Option<&Time>) -> Vec<Sample<'a>> {
    value(time.and_then(api::time::from_time).map(|at| at.timestamp()))
}

/// One sample that names a verdict and its root cause, or none.
pub fn verdict(verdict: Option<Verdict>, root: Option<&JobVerdict>) -> Vec<Sample<'_>> {
    let (job, cron_job) = root.map_or(("", ""), |root| (label(&root.job), label(&root.cron_job)));
    let labels = |verdict: Verdict| vec![("verdict", verdict.word()), ("root_job", job), ("root_cronjob", cron_job)];
    verdict.map(|verdict| (labels(verdict), 1)).into_iter().collect()
}

/// A user's text as a label value.
pub fn label(text: &str) -> &str {
    api::meta::cut(text, LABEL_BYTES_MAX)
}

/// Leaves out the families that have no sample.
pub fn encode<K: Object>(
    encoder: &mut DescriptorEncoder,
    families: &[Family<K>],
    name_label: &'static str,
    objects: &[&K],
) -> fmt::Result {
    for family in families {
        let samples =
            objects.iter().flat_map(|object| (family.samples)(object).into_iter().map(move |one| (object, one)));
        let mut samples = samples.peekable();
        if samples.peek().is_none() {
            continue;
        }
        let counter = family.name.strip_suffix("_total");
        let (name, kind) = counter.map_or((family.name, MetricType::Gauge), |name| (name, MetricType::Counter));
        let mut series = encoder.encode_descriptor(name, family.help, None, kind)?;
        for (object, (own, value)) in samples {
            let labels = [&[("namespace", object.namespace()), (name_label, object.name())][..], &own].concat();
            let one = series.encode_family(&labels)?;
            if counter.is_some() {
                ConstCounter::new(value.unsigned_abs()).encode(one)?;
            } else {
                ConstGauge::new(value).encode(one)?;
            }
        }
    }
    Ok(())
}
