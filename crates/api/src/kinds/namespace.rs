//! Namespaces: they end in two steps, for their content has to go first.

use proto::core_v1::{Namespace, NamespaceList, NamespaceStatus};
use serde_json::{Value, json};

use crate::columns::{AGE, NAME, age, column, name};
use crate::field::{Error, Errors, Path};
use crate::kind::{DeleteResponse, Kind, KindInfo, Objects, Right, Subresource};
use crate::meta::Object;
use crate::names;
use crate::retirement::{self, Limits, SETTING};
use crate::time::Instant;
use crate::validate::{Name, complain, standard_finalizer};

/// The finalizer in `spec.finalizers` that stands for "there may be content".
const CONTENT: &str = "kubernetes";
/// The label by which selectors find a namespace by name.
const NAME_LABEL: &str = "kubernetes.io/metadata.name";

impl Kind for Namespace {
    const INFO: &'static KindInfo = &KindInfo {
        kind: "Namespace",
        resource: "namespaces",
        short_names: &["ns"],
        namespaced: false,
        status: true,
        subresources: &[Subresource { name: "finalize", group_version: None, kind: "Namespace", verbs: &["update"] }],
        fields: &["status.phase"],
        columns: &[
            NAME,
            column(
                "Status",
                "string",
                "Phase of the namespace: Active, or Terminating while its contents are being deleted.",
            ),
            AGE,
        ],
        agents: &[Right { subresource: "", verbs: &["get"], objects: Objects::All }],
        delete_response: DeleteResponse::Terminating,
        ..KindInfo::CORE
    };
    type List = NamespaceList;
    const NAMES: Name = Name::Label;

    fn set_defaults(&mut self) {
        let meta = self.metadata.get_or_insert_default();
        meta.labels.insert(NAME_LABEL.to_string(), meta.name.clone());
    }

    fn prepare_create(&mut self) {
        self.status = Some(NamespaceStatus { phase: "Active".into(), ..NamespaceStatus::default() });
        let finalizers = &mut self.spec.get_or_insert_default().finalizers;
        if !finalizers.iter().any(|finalizer| finalizer == CONTENT) {
            finalizers.push(CONTENT.to_string());
        }
    }

    fn prepare_update(&mut self, old: &Self) {
        self.spec = old.spec.clone();
        self.status = old.status.clone();
    }

    fn validate(&self, old: Option<&Self>, errors: &mut Errors) {
        let setting = self.annotation(SETTING).filter(|new| old.is_none_or(|old| old.annotation(SETTING) != Some(new)));
        if let Some(setting) = setting {
            let problem = if self.name() == retirement::NAMESPACE {
                setting.parse::<Limits>().err().filter(|_| setting != retirement::OFF).map(|error| error.to_string())
            } else {
                Some(format!("applies to the whole cluster, and is set only on {}", retirement::NAMESPACE))
            };
            let at = Path::new("metadata.annotations");
            errors.extend(problem.map(|problem| Error::invalid(&at.key(SETTING), setting, &problem)));
        }
        let at = Path::new("spec.finalizers");
        for finalizer in self.spec.iter().flat_map(|spec| &spec.finalizers) {
            complain(names::label_key(finalizer), finalizer, &at, errors);
            standard_finalizer(finalizer, &at, errors);
        }
    }

    fn prepare_status(&mut self, old: &Self) {
        self.spec = old.spec.clone();
    }

    fn prepare_finalize(&mut self, old: &Self) {
        self.status = old.status.clone();
    }

    /// The first delete makes it Terminating; a later one, which the registry lets through only when nothing is left in
    /// it, takes the finalizer off.
    fn on_delete(&mut self) {
        let terminating = self.status.as_ref().is_some_and(|status| status.phase == "Terminating");
        if terminating {
            self.spec.get_or_insert_default().finalizers.retain(|finalizer| finalizer != CONTENT);
        }
        self.status.get_or_insert_default().phase = "Terminating".to_string();
    }

    fn may_go(&self) -> bool {
        self.spec.as_ref().is_none_or(|spec| spec.finalizers.is_empty())
    }

    fn field(&self, _name: &str) -> String {
        self.status.as_ref().map_or_else(String::new, |status| status.phase.clone())
    }

    fn cells(&self, now: Instant) -> Vec<Value> {
        vec![name(self.meta()), json!(self.field("status.phase")), age(self.meta(), now)]
    }
}
