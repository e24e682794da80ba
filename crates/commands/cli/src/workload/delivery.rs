//! Checks, creates and prints new objects: `--dry-run` and `-o`.

use api::kind::Kind;
use api::meta::Object;
use exit_code::Failure;
use proto::Root;
use serde_json::{Value, json};

use super::status_line;
use crate::connection::{Connection, Session};
use crate::print;
pub(crate) use crate::print::to_value;
pub use crate::report::{DryRun, ObjectFormat as Format};

#[derive(Clone, Copy, Debug, clap::Args)]
pub struct DeliveryArgs {
    /// Validate, but create nothing: `client`, the default, needs no cluster, and `server` has the server validate
    #[arg(long, value_enum, value_name = "MODE", default_value = "none", hide_default_value = true)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "client")]
    pub dry_run: DryRun,
    /// Print the objects in this format
    #[arg(short, long, value_enum, value_name = "FORMAT")]
    pub output: Option<Format>,
}

/// An object built from flags that has passed validation.
pub struct Draft<K> {
    pub manifest: Value,
    pub object: K,
}

impl<K: Kind> Draft<K> {
    /// The manifest gets a namespace only from `--namespace`, so that it can be applied anywhere.
    pub fn new(mut manifest: Value, connection: &Connection) -> Result<Draft<K>, Failure> {
        if let Some(namespace) = connection.namespace_flag() {
            manifest["metadata"]["namespace"] = json!(namespace);
        }
        let decoded = proto::json::decode::<K>(manifest.to_string().as_bytes());
        let object = decoded.map_err(|error| Failure::Usage(error.to_string()))?.value;
        let draft = Draft { manifest, object };
        validate(&draft.in_namespace(connection.namespace_flag().unwrap_or("default")))
            .map_err(|error| Failure::Usage(error.message().to_owned()))?;
        Ok(draft)
    }

    pub fn in_namespace(&self, namespace: &str) -> K {
        let mut object = self.object.clone();
        namespace.clone_into(&mut Root::metadata_mut(&mut object).namespace);
        object
    }

    /// Prints the manifest, as YAML unless another format is asked for.
    pub async fn dry_run(&self, args: DeliveryArgs, connection: &Connection) -> Result<(), Failure> {
        let manifest = if args.dry_run == DryRun::Server {
            to_value(&self.create(&connection.open()?, true).await?)
        } else {
            warn(&self.object.warnings(None));
            self.manifest.clone()
        };
        print(&[manifest], args.output.unwrap_or(Format::Yaml))
    }

    /// Creates the object and prints the server's warnings.
    pub async fn create(&self, session: &Session, dry_run: bool) -> Result<K, Failure> {
        self.conclude(
            session.client.create_with_warnings(self.in_namespace(&session.namespace), dry_run).await,
            dry_run,
        )
    }

    /// Prints the warnings of a response to a create request, or adds advice to its error.
    pub fn conclude(&self, response: Result<(K, Vec<String>), client::Error>, dry_run: bool) -> Result<K, Failure> {
        match response {
            Ok((created, warnings)) => {
                warn(&warnings);
                Ok(created)
            }
            Err(error) if error.is_already_exists() => {
                let other = if K::INFO.kind == "CronJob" { "add --replace" } else { "delete it first" };
                Err(Failure::Failed(format!("{error}; choose another name, or {other}")))
            }
            Err(error) if !dry_run && error.may_have_been_stored() => {
                Err(Failure::from(error).and(&format!("{} may have been created", reference(&self.manifest))))
            }
            Err(error) => Err(error.into()),
        }
    }
}

/// Runs the server's validation rules in this process.
pub fn validate<K: Kind>(object: &K) -> Result<(), api::status::StatusError> {
    let mut object = object.clone();
    let meta = Root::metadata_mut(&mut object);
    if meta.name.is_empty() && !meta.generate_name.is_empty() {
        meta.name = api::meta::generate_name(&meta.generate_name, 0);
    }
    meta.uid = uuid::Uuid::nil().to_string();
    object.set_defaults();
    object.prepare_create();
    let errors = api::kind::validate_create(&object);
    if errors.is_empty() { Ok(()) } else { Err(api::status::invalid(K::INFO, object.name(), &errors)) }
}

/// The Job's `spec` in the manifest of a Job or a CronJob.
pub fn job_spec(manifest: &mut Value) -> &mut Value {
    if manifest["kind"] == "CronJob" { &mut manifest["spec"]["jobTemplate"]["spec"] } else { &mut manifest["spec"] }
}

/// `job.batch/NAME`, as kubectl prints it.
pub fn reference(object: &Value) -> String {
    let text = |pointer| object.pointer(pointer).and_then(Value::as_str);
    let kind = text("/kind").unwrap_or_default().to_lowercase();
    let name = text("/metadata/name").or(text("/metadata/generateName")).unwrap_or_default();
    match text("/apiVersion").and_then(|version| version.split_once('/')) {
        Some((group, _)) => format!("{kind}.{group}/{name}"),
        None => format!("{kind}/{name}"),
    }
}

/// Prints one name per line, one YAML document per object, or one JSON value: the object, or a `List` of several.
pub fn print(objects: &[Value], format: Format) -> Result<(), Failure> {
    match (format, objects) {
        (Format::Name, _) => objects.iter().for_each(|object| println!("{}", reference(object))),
        (Format::Json, [object]) => print::value(object, print::Format::Json)?,
        (Format::Json, _) => print::values(objects, print::Format::Json)?,
        (Format::Yaml, _) => {
            for (index, object) in objects.iter().enumerate() {
                if index > 0 {
                    println!("---");
                }
                print::value(object, print::Format::Yaml)?;
            }
        }
    }
    Ok(())
}

pub fn warn(warnings: &[String]) {
    warnings.iter().for_each(|warning| report("Warning", warning));
}

/// Writes `LABEL: TEXT` to stderr. The text can quote an input, which must not control the terminal.
pub fn report(label: &str, text: &str) {
    // A closed stderr stops nothing.
    status_line::above(|| eprintln!("{label}: {}", text.replace(char::is_control, " ")));
}
