//! The flags that `webhook add` and `webhook update` share.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use exit_code::Failure;
use pacing::duration;
use proto::raftsman_v1 as pb;

use super::headers;
use crate::recovery_key::AdminConnection;

const FILE_MAX: usize = 32 << 10;

#[derive(Debug, clap::Args)]
#[command(mut_arg("namespace", namespace_filter))]
pub struct SettingsArgs {
    /// Name of the webhook
    pub name: String,
    /// The receiver's http or https URL. If it contains a token, prefer --url-file
    #[arg(long, value_name = "URL", conflicts_with = "url_file")]
    url: Option<String>,
    /// Read the URL from this file, or from stdin with -
    #[arg(long, value_name = "FILE")]
    url_file: Option<PathBuf>,
    /// Read the signing secret from this file, or from stdin with -. It is whsec_ and 24 to 64 bytes in base64
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// Add this header to every request; repeatable. If it contains a token, prefer --header-file
    #[arg(long, value_name = "NAME: VALUE")]
    header: Vec<String>,
    /// Read headers from this file, one `Name: value` in each line, or from stdin with -
    #[arg(long, value_name = "FILE")]
    header_file: Vec<PathBuf>,
    /// Payload format [default: slack for a hooks.slack.com URL, else json]
    #[arg(long, value_name = "FORMAT", value_parser = ["json", "slack"])]
    format: Option<String>,
    /// Event types to send, separated by commas [default: all except succeeded]
    #[arg(long, value_name = "TYPES", value_delimiter = ',', value_parser = ["failed", "recovered", "late", "missed", "stuck", "succeeded"])]
    events: Vec<String>,
    /// Send only the events of Jobs and CronJobs that match this label selector
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    selector: Option<String>,
    /// A scheduled run is late if it has not started within this time; 0 turns the check off [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    start_within: Option<Duration>,
    /// A scheduled run is late if it has not finished within this time; 0 turns the check off [default: 0]
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    finish_within: Option<Duration>,
    /// The address at which people reach a server, for links to the console
    #[arg(long, value_name = "URL")]
    console_url: Option<String>,
    /// Trust the CA certificates in this PEM file instead of the system's
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    #[command(flatten)]
    pub cluster: AdminConnection,
}

/// Makes the global flag a filter. Repeating it is an error, because it would silently drop the earlier namespaces.
fn namespace_filter(flag: clap::Arg) -> clap::Arg {
    flag.help("Send only the events of these namespaces, separated by commas [default: all]")
        .value_name("NAMES")
        .overrides_with(clap::builder::Resettable::<clap::Id>::Reset)
        .help_heading(None)
}

impl SettingsArgs {
    /// What the flags set, with the files read.
    pub fn request(&self) -> Result<pb::UpdateWebhookRequest, Failure> {
        let files = [&self.url_file, &self.secret_file, &self.ca_file];
        if files.into_iter().flatten().chain(&self.header_file).filter(|file| *file == Path::new("-")).count() > 1 {
            return Err(Failure::Usage(
                "only one of --url-file, --secret-file, --header-file and --ca-file can be -".to_owned(),
            ));
        }
        let connection = self.cluster.connection();
        if connection.reject_empty_namespace().is_err() {
            return Err(Failure::Usage(
                "--namespace is empty; name at least one namespace, or omit the flag".to_owned(),
            ));
        }
        let namespaces = connection.namespace_flag().map(|names| names.split(',').map(|name| name.trim().to_owned()));
        // Rounded up, because 0 turns a check off.
        let seconds = |duration: Duration| duration.as_secs_f64().ceil() as i64;
        let settings = pb::WebhookSettings {
            format: self.format.clone(),
            events: (!self.events.is_empty()).then(|| pb::WebhookNames { items: self.events.clone() }),
            namespaces: namespaces.map(|names| pb::WebhookNames { items: names.collect() }),
            selector: self.selector.clone(),
            start_within_seconds: self.start_within.map(seconds),
            finish_within_seconds: self.finish_within.map(seconds),
            console_url: self.console_url.clone(),
            ca: self.ca_file.as_deref().map(read_certificates).transpose()?,
        };
        let mut headers = headers::from_flags(&self.header)?;
        for path in &self.header_file {
            headers.extend(read_headers(path)?);
        }
        Ok(pb::UpdateWebhookRequest {
            name: self.name.clone(),
            url: read("--url-file", self.url_file.as_deref())?.or_else(|| self.url.clone()),
            secret: read("--secret-file", self.secret_file.as_deref())?,
            settings: Some(settings),
            headers,
            remove_headers: Vec::new(),
        })
    }
}

/// The text of a file, trimmed.
fn read(flag: &str, path: Option<&Path>) -> Result<Option<String>, Failure> {
    path.map(|path| read_file(flag, path, |text| Ok(text.strict()?.trim().to_owned()))).transpose()
}

fn read_certificates(path: &Path) -> Result<String, Failure> {
    read_file("--ca-file", path, |text| Ok(text.pem()?.trim().to_owned()))
}

fn read_headers(path: &Path) -> Result<Vec<pb::WebhookHeader>, Failure> {
    read_file("--header-file", path, |text| text.parse(headers::from_file))?
}

/// Errors name only the flag: a URL or secret may have been passed in place of the path.
fn read_file<T>(
    flag: &str,
    path: &Path,
    parse: impl Fn(&text_file::Text<'_>) -> Result<T, text_file::Error>,
) -> Result<T, Failure> {
    let unusable =
        |problem: &dyn std::fmt::Display| Failure::Usage(format!("cannot use the file of {flag}: {problem}"));
    let reader: Box<dyn Read> = if path == Path::new("-") {
        Box::new(io::stdin())
    } else {
        Box::new(File::open(path).map_err(|error| unusable(&error))?)
    };
    let mut bytes = Vec::new();
    reader.take(FILE_MAX as u64 + 1).read_to_end(&mut bytes).map_err(|error| unusable(&error))?;
    if bytes.len() > FILE_MAX {
        return Err(unusable(&format_args!("it is larger than {FILE_MAX} bytes")));
    }
    let text = text_file::decode(&bytes);
    if text.lossy().trim().is_empty() {
        return Err(unusable(&"it is empty"));
    }
    parse(&text).map_err(|error| unusable(&error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_may_come_from_any_editor() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let secret = || read("--secret-file", Some(file.path()));
        for bytes in text_file::samples::saved_forms("A: é\n") {
            std::fs::write(&file, bytes).unwrap();
            assert_eq!(secret().unwrap().as_deref(), Some("A: é"));
            assert_eq!(read_headers(file.path()).unwrap()[0].value, "é");
        }
        std::fs::write(&file, b"# caf\xe9\nA: b\n").unwrap();
        assert_eq!(read_headers(file.path()).unwrap()[0].value, "b");
        std::fs::write(&file, b"A: caf\xe9\n").unwrap();
        for error in [secret().unwrap_err(), read_headers(file.path()).unwrap_err()] {
            assert!(error.to_string().contains("line 1, column 7: the text is not valid UTF-8"), "{error}");
        }
    }
}
