//! Cohorts.

use proto::kueue_v1beta2::{Cohort, CohortList, CohortStatus};

use super::quota::{self, Parent};
use super::{KUEUE, ignored, settings, validate_reference};
use crate::field::{Errors, Path};
use crate::kind::{Kind, KindInfo};
use crate::meta::Object;
use crate::queue_policy::USAGE_HALF_LIFE;

impl Kind for Cohort {
    const INFO: &'static KindInfo =
        &KindInfo { kind: "Cohort", resource: "cohorts", short_names: &["co"], status: true, ..KUEUE };
    type List = CohortList;

    fn set_defaults(&mut self) {
        quota::default_weight(&mut self.spec.get_or_insert_default().fair_sharing);
    }

    fn prepare_create(&mut self) {
        self.status = Some(CohortStatus::default());
    }

    fn prepare_update(&mut self, old: &Self) {
        self.status.clone_from(&old.status);
    }

    fn validate(&self, old: Option<&Self>, errors: &mut Errors) {
        settings::validate(self.meta(), old.map(Object::meta), errors);
        let Some(spec) = &self.spec else { return };
        let has_parent = !spec.parent_name.is_empty();
        if has_parent {
            validate_reference(&spec.parent_name, &Path::new("spec.parentName"), errors);
        }
        quota::validate_groups(&spec.resource_groups, Parent { noun: "parent", is_set: has_parent }, errors);
        quota::validate_weight(spec.fair_sharing.as_ref(), errors);
    }

    fn prepare_status(&mut self, old: &Self) {
        self.spec.clone_from(&old.spec);
    }

    fn respecified(&self, old: Option<&Self>) -> bool {
        old.is_none_or(|old| old.spec != self.spec)
    }

    fn warnings(&self, _old: Option<&Self>) -> Vec<String> {
        let Some(spec) = &self.spec else { return Vec::new() };
        let quotas =
            || spec.resource_groups.iter().flat_map(|group| &group.flavors).flat_map(|flavor| &flavor.resources);
        let fields = [
            ("parentName", !spec.parent_name.is_empty()),
            ("fairSharing", spec.fair_sharing.is_some()),
            ("borrowingLimit", quotas().any(|quota| quota.borrowing_limit.is_some())),
            ("lendingLimit", quotas().any(|quota| quota.lending_limit.is_some())),
        ];
        let mut warnings = settings::warnings(self.meta(), &[USAGE_HALF_LIFE]);
        warnings.extend(
            ignored(&fields).map(|warning| format!("{warning}; cohorts have one level and do not share quota")),
        );
        warnings
    }
}
