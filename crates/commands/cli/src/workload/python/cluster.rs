//! What a Job with `--python` takes from the cluster when it is submitted: the namespace's default image, and its own copy of
//! the launcher while a server or an agent is too old to supply one.

use api::kind::Kind;
use api::node_features::PYTHON_LAUNCHER;
use exit_code::Failure;
use proto::Root;
use proto::core_v1::ConfigMap;
use python_launcher::{SCRIPT_VARIABLE, SETTINGS_NAME};
use serde_json::{Value, json};

use super::{PythonArgs, set_defaults};
use crate::connection::{Connection, Session};
use crate::workload::delivery::{Draft, DryRun, job_spec, report};

/// Older servers reject the node feature.
const LAUNCHER_SINCE: u32 = 5;

const IMAGE_BYTES_MAX: usize = 512;

impl PythonArgs {
    /// Completes a Job or CronJob. `has_image`: the user chose one.
    pub async fn adapt<K: Kind>(
        &self,
        draft: Draft<K>,
        has_image: bool,
        dry_run: DryRun,
        connection: &Connection,
    ) -> Result<Draft<K>, Failure> {
        let Some(version) = self.python.as_ref().filter(|_| dry_run != DryRun::Client) else { return Ok(draft) };
        let session = connection.open()?;
        let image = async { if has_image { Ok(None) } else { default_image(&session, version).await } };
        let (image, is_supplied) = tokio::try_join!(image, agents_supply_launcher(&session, &draft))?;
        let mut manifest = draft.manifest;
        let pod = &mut job_spec(&mut manifest)["template"]["spec"];
        if let Some(image) = image {
            pod["containers"][0]["image"] = json!(image);
        }
        if !is_supplied {
            carry_launcher(pod);
        }
        Draft::new(manifest, connection)
    }
}

async fn default_image(session: &Session, version: &str) -> Result<Option<String>, Failure> {
    let namespace = &session.namespace;
    let settings = match session.client.get::<ConfigMap>(namespace, SETTINGS_NAME).await {
        Ok(settings) => settings,
        Err(error) if error.is_not_found() => return Ok(None),
        Err(error) if error.reason() == "Forbidden" => {
            let warning = format!(
                "using uv's image, because you may not get the ConfigMap {namespace}/{SETTINGS_NAME}, which can name another; \
                 ask for that permission, or add --image"
            );
            report("Warning", &warning);
            return Ok(None);
        }
        Err(error) => return Err(error.into()),
    };
    let Some(template) = settings.data.get("image") else { return Ok(None) };
    let image = template.trim().replace("{version}", version);
    let is_valid = image.len() <= IMAGE_BYTES_MAX
        && image.starts_with(|first: char| first.is_ascii_alphanumeric() || first == '[')
        && image.chars().all(|character| character.is_ascii_alphanumeric() || "._-/:@[]".contains(character))
        && !image.contains("://");
    if !is_valid {
        return Err(Failure::Failed(format!(
            "the key image of the ConfigMap {namespace}/{SETTINGS_NAME} must be an image of at most {IMAGE_BYTES_MAX} bytes, such as \
             REGISTRY/uv:python{{version}}; ask the namespace's administrator to correct it, or add --image"
        )));
    }
    Ok(Some(image))
}

/// Tenants cannot list nodes, so this relies on the warnings of a dry run.
async fn agents_supply_launcher<K: Kind>(session: &Session, draft: &Draft<K>) -> Result<bool, Failure> {
    if session.client.cluster_version().await? < LAUNCHER_SINCE {
        return Ok(false);
    }
    let mut object = draft.in_namespace(&session.namespace);
    let mut response = session.client.create_with_warnings(object.clone(), true).await;
    if response.as_ref().is_err_and(client::Error::is_already_exists) {
        // `cron create --replace` may go on.
        Root::metadata_mut(&mut object).name = api::meta::generate_name("python-", rand::random());
        response = session.client.create_with_warnings(object, true).await;
    }
    // The real request reports an error, and a Job with its own copy runs anywhere.
    Ok(response.is_ok_and(|(_, warnings)| !warnings.iter().any(|warning| warning.contains(PYTHON_LAUNCHER))))
}

fn carry_launcher(pod: &mut Value) {
    if let Some(features) = pod["requiredNodeFeatures"].as_array_mut() {
        features.retain(|feature| feature != PYTHON_LAUNCHER);
    }
    set_defaults(&mut pod["containers"][0], &[(SCRIPT_VARIABLE, python_launcher::script())]);
}
