//! What a Job with `--python` takes from the cluster when it is submitted: the namespace's default image.

use api::kind::Kind;
use exit_code::Failure;
use proto::core_v1::ConfigMap;
use python_launcher::SETTINGS_NAME;
use serde_json::json;

use super::PythonArgs;
use crate::connection::{Connection, Session};
use crate::workload::delivery::{Draft, DryRun, job_spec, report};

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
        let needs_default = !has_image && dry_run != DryRun::Client;
        let Some(version) = self.python.as_ref().filter(|_| needs_default) else { return Ok(draft) };
        let Some(image) = default_image(&connection.open()?, version).await? else { return Ok(draft) };
        let mut manifest = draft.manifest;
        job_spec(&mut manifest)["template"]["spec"]["containers"][0]["image"] = json!(image);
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
