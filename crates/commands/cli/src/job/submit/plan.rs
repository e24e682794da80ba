//! The objects to create, and the checks on them that need no server.

use std::collections::HashMap;

use api::kind::{Kind, KindInfo};
use api::unsupported_kinds::{self, UnsupportedKind};
use api::warnings::Defined;
use proto::core_v1::{Namespace, ServiceAccount};

use super::object::{self, Decoded, Submittable};
use crate::job::manifest::{Manifests, Origin};

/// What an unknown field causes, as with `kubectl create --validate`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Validation {
    #[value(alias = "true")]
    Strict,
    Warn,
    #[value(alias = "false")]
    Ignore,
}

/// One object to create.
pub struct Step {
    pub origin: Origin,
    info: &'static KindInfo,
    pub object: Box<dyn Submittable>,
    /// It needs a Namespace or ServiceAccount of an earlier step, so a dry run on the server would fail.
    pub needs_earlier_step: bool,
}

impl Step {
    /// `job.batch/NAME`, as kubectl prints it.
    pub fn reference(&self, name: &str) -> String {
        crate::name::of_kind(self.info, name)
    }

    /// The same before the server has generated a name.
    pub fn planned_reference(&self) -> String {
        let meta = self.object.object_meta();
        self.reference(if meta.name.is_empty() { &meta.generate_name } else { &meta.name })
    }
}

pub struct Plan {
    pub steps: Vec<Step>,
    pub warnings: Vec<String>,
}

#[derive(Debug, thiserror::Error)]
#[error("{origin}: {problem}")]
pub struct Error {
    origin: Origin,
    problem: Problem,
}

#[derive(Debug, thiserror::Error)]
enum Problem {
    #[error(transparent)]
    Decode(#[from] object::Error),
    #[error("{}", .0.explanation())]
    Unsupported(&'static UnsupportedKind),
    #[error("strict decoding error: {}", .0.join(", "))]
    Strict(Vec<String>),
    #[error("the object's namespace {object:?} does not match --namespace {flag:?}; remove one of them")]
    NamespaceClash { object: String, flag: String },
    #[error("{reference} is already defined at {first}")]
    Repeated { reference: String, first: Origin },
    #[error("the dependencies form a cycle: {}", .0.join(" -> "))]
    Cycle(Vec<String>),
}

impl Plan {
    /// Decodes every document.
    pub fn decode(manifests: Manifests, validation: Validation) -> Result<Plan, Error> {
        let mut plan = Plan { steps: Vec::new(), warnings: manifests.warnings };
        for (origin, document) in manifests.documents {
            let fail = |problem| Error { origin: origin.clone(), problem };
            let text = |field| document.value[field].as_str().unwrap_or_default();
            if let Some(kind) = unsupported_kinds::of_manifest(text("apiVersion"), text("kind")) {
                return Err(fail(Problem::Unsupported(kind)));
            }
            let Decoded { info, object, problems } = object::decode(&document.value).map_err(|e| fail(e.into()))?;
            if validation == Validation::Strict && !problems.is_empty() {
                return Err(fail(Problem::Strict(problems)));
            }
            // kubectl accepts a repeated key even when it is strict, because it drops the first before sending.
            if validation != Validation::Ignore {
                let duplicates =
                    document.duplicates.iter().map(|duplicate| format!("{duplicate}: the last one is used"));
                plan.warnings.extend(duplicates.chain(problems).map(|warning| format!("{warning} ({origin})")));
            }
            plan.steps.push(Step { origin, info, object, needs_earlier_step: false });
        }
        Ok(plan)
    }

    /// The objects that will exist, once [`Plan::resolve`] has set their namespaces.
    pub fn defined(&self) -> Defined {
        let mut defined = Defined::default();
        for step in &self.steps {
            let meta = step.object.object_meta();
            defined.insert(step.info.kind, &meta.namespace, &meta.name);
        }
        defined
    }

    /// Gives each object its namespace, then checks the objects against each other.
    ///
    /// `explicit` means that `namespace` comes from `--namespace`, which an object may not contradict.
    pub fn resolve(&mut self, namespace: &str, explicit: bool) -> Result<(), Error> {
        let mut defined: HashMap<(&str, String, String), (Origin, Vec<String>)> = HashMap::new();
        for step in &mut self.steps {
            let origin = step.origin.clone();
            let fail = |problem| Err(Error { origin: origin.clone(), problem });
            let own = step.object.object_meta().namespace.clone();
            let namespace = match own.as_str() {
                _ if !step.info.namespaced => "",
                "" => namespace,
                own if explicit && own != namespace => {
                    return fail(Problem::NamespaceClash { object: own.to_owned(), flag: namespace.to_owned() });
                }
                own => own,
            };
            step.object.set_namespace(namespace);

            let key = |kind: &'static str, name: &str| (kind, namespace.to_owned(), name.to_owned());
            let account = step.object.service_account().map(|name| key(ServiceAccount::INFO.kind, name));
            step.needs_earlier_step =
                defined.contains_key(&(Namespace::INFO.kind, String::new(), namespace.to_owned()))
                    || account.is_some_and(|account| defined.contains_key(&account));

            let (kind, name) = (step.info.kind, &step.object.object_meta().name);
            if name.is_empty() {
                continue;
            }
            let dependencies = step.object.dependencies();
            let of = |name: &str| defined.get(&key(kind, name)).map(|(_, names)| names.clone()).unwrap_or_default();
            // The server reports an object that waits for itself, with the field's path.
            if let Some(cycle) =
                api::dependency::cycle(name, &dependencies, of).filter(|_| !dependencies.contains(name))
            {
                return fail(Problem::Cycle(cycle));
            }
            if let Some((first, _)) = defined.insert(key(kind, name), (origin.clone(), dependencies)) {
                return fail(Problem::Repeated { reference: step.planned_reference(), first });
            }
        }
        Ok(())
    }
}
