//! PodTemplates.

use proto::core_v1::{PodTemplate, PodTemplateList};
use serde_json::{Value, json};

use crate::columns::{self, AGE, NAME, column};
use crate::field::{Errors, Path};
use crate::kind::{DeleteResponse, Kind, KindInfo};
use crate::meta::Object;
use crate::time::Instant;
use crate::validate::pod_spec::{self, Owner};
use crate::{defaults, warnings};

impl Kind for PodTemplate {
    const INFO: &'static KindInfo = &KindInfo {
        kind: "PodTemplate",
        resource: "podtemplates",
        columns: &[
            NAME,
            column("Containers", "string", "Names of the template's containers."),
            column("Images", "string", "Images of the template's containers."),
            column("Pod Labels", "string", "Labels of the Pods created from the template."),
            AGE,
        ],
        delete_response: DeleteResponse::Stored,
        ..KindInfo::CORE
    };
    type List = PodTemplateList;

    fn set_defaults(&mut self) {
        let spec = self.template.get_or_insert_default().spec.get_or_insert_default();
        defaults::text(&mut spec.restart_policy, "Always");
        defaults::pod_spec(spec);
    }

    fn validate(&self, _old: Option<&Self>, errors: &mut Errors) {
        let template = self.template.clone().unwrap_or_default();
        pod_spec::template(&template, &Path::new("template"), Owner::Template, errors);
    }

    fn warnings(&self, old: Option<&Self>) -> Vec<String> {
        let mut warnings = Vec::new();
        let before = old.and_then(|old| old.template.as_ref());
        let changed = self.template.as_ref().filter(|template| Some(*template) != before);
        if let Some(spec) = changed.and_then(|template| template.spec.as_ref()) {
            warnings::pod_spec(spec, &Path::new("template.spec"), &mut warnings);
        }
        warnings
    }

    fn cells(&self, now: Instant) -> Vec<Value> {
        let pod = self.template.clone().unwrap_or_default();
        let (names, images) = columns::containers(&pod.spec.unwrap_or_default().containers);
        let labels = columns::labels(&pod.metadata.unwrap_or_default().labels);
        vec![columns::name(self.meta()), json!(names), json!(images), json!(labels), columns::age(self.meta(), now)]
    }
}
