//! ResourceFlavors.

use proto::core_v1::Taint;
use proto::kueue_v1beta2::{ResourceFlavor, ResourceFlavorList};

use super::{KUEUE, ignored, is_within, validate_reference};
use crate::field::{Error, Errors, Path};
use crate::kind::{Kind, KindInfo};
use crate::names;
use crate::validate::meta::labels;
use crate::validate::{complain, one_of, tolerations};

/// Labels, taints and tolerations, each.
const ENTRIES_MAX: usize = 8;

impl Kind for ResourceFlavor {
    const INFO: &'static KindInfo = &KindInfo {
        kind: "ResourceFlavor",
        resource: "resourceflavors",
        short_names: &["flavor", "flavors", "rf"],
        ..KUEUE
    };
    type List = ResourceFlavorList;

    fn set_defaults(&mut self) {
        self.spec.get_or_insert_default();
    }

    fn validate(&self, _old: Option<&Self>, errors: &mut Errors) {
        let Some(spec) = &self.spec else { return };
        let at = Path::new("spec.nodeLabels");
        if is_within(spec.node_labels.len(), ENTRIES_MAX, &at, errors) {
            labels(&spec.node_labels, &at, errors);
        }
        let at = Path::new("spec.nodeTaints");
        if is_within(spec.node_taints.len(), ENTRIES_MAX, &at, errors) {
            validate_taints(&spec.node_taints, &at, errors);
        }
        let at = Path::new("spec.tolerations");
        if is_within(spec.tolerations.len(), ENTRIES_MAX, &at, errors) {
            tolerations(&spec.tolerations, &at, errors);
        }
        if let Some(topology) = &spec.topology_name {
            validate_reference(topology, &Path::new("spec.topologyName"), errors);
        }
    }

    fn respecified(&self, old: Option<&Self>) -> bool {
        old.is_none_or(|old| old.spec != self.spec)
    }

    fn warnings(&self, _old: Option<&Self>) -> Vec<String> {
        let has_topology = self.spec.as_ref().is_some_and(|spec| spec.topology_name.is_some());
        let advice = |warning| format!("{warning}; use spec.scheduling.schedulingConstraints in the Job");
        Vec::from_iter(ignored(&[("topologyName", has_topology)]).map(advice))
    }
}

fn validate_taints(taints: &[Taint], at: &Path<'_>, errors: &mut Errors) {
    for (index, taint) in taints.iter().enumerate() {
        let at = at.index(index);
        complain(names::label_key(&taint.key), &taint.key, &at.child("key"), errors);
        complain(names::label_value(&taint.value), &taint.value, &at.child("value"), errors);
        one_of(&taint.effect, &["NoSchedule", "PreferNoSchedule", "NoExecute"], &at.child("effect"), errors);
        if taints[..index].iter().any(|earlier| earlier.key == taint.key && earlier.effect == taint.effect) {
            errors.push(Error::duplicate(&at, format!("{}:{}", taint.key, taint.effect)));
        }
    }
}
