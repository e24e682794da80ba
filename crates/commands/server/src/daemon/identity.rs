//! Flags for single sign-on, and for the issuer of service account tokens. Most are kube-apiserver's.

use std::path::{Path, PathBuf};

use apiserver::auth::{ISSUER, Issuer, OidcConfig};
use clap::builder::NonEmptyStringValueParser;
use data_dir::files;
use exit_code::Failure;
use oidc::{Algorithm, Registration, Rules, parse_algorithm, parse_issuer, parse_parameter, parse_scope};

/// Values of a repeatable flag.
const VALUES_MAX: usize = 32;

#[derive(Clone, Debug, clap::Args)]
pub struct IdentityFlags {
    /// URL of the OpenID Connect provider whose ID tokens are accepted [default: none]
    #[arg(long, value_name = "URL", env = "RAFTSMAN_OIDC_ISSUER_URL", value_parser = parse_issuer, requires = "oidc_client_id")]
    oidc_issuer_url: Option<String>,
    /// Client ID at the provider, for the console and by default for `raftsman login`; an accepted audience of ID tokens
    #[arg(long, value_name = "ID", env = "RAFTSMAN_OIDC_CLIENT_ID", requires = "oidc_issuer_url")]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    oidc_client_id: Option<String>,
    /// File with the client secret for the console's sign-in, if the provider requires one
    #[arg(long, value_name = "FILE", env = "RAFTSMAN_OIDC_CLIENT_SECRET_FILE", requires = "oidc_issuer_url")]
    oidc_client_secret_file: Option<PathBuf>,
    /// Client ID for `raftsman login`; also an accepted audience [default: --oidc-client-id]
    #[arg(long, value_name = "ID", env = "RAFTSMAN_OIDC_CLI_CLIENT_ID", requires = "oidc_issuer_url")]
    #[arg(value_parser = client_id)]
    oidc_cli_client_id: Option<String>,
    /// File with the secret of --oidc-cli-client-id, which the server publishes without authentication
    #[arg(long, value_name = "FILE", env = "RAFTSMAN_OIDC_CLI_CLIENT_SECRET_FILE")]
    #[arg(requires = "oidc_cli_client_id")]
    oidc_cli_client_secret_file: Option<PathBuf>,
    /// Client ID for `raftsman login --device`; also an accepted audience [default: --oidc-cli-client-id]
    #[arg(long, value_name = "ID", env = "RAFTSMAN_OIDC_DEVICE_CLIENT_ID", requires = "oidc_issuer_url")]
    #[arg(value_parser = client_id)]
    oidc_device_client_id: Option<String>,
    /// File with the secret of --oidc-device-client-id, which the server publishes without authentication
    #[arg(long, value_name = "FILE", env = "RAFTSMAN_OIDC_DEVICE_CLIENT_SECRET_FILE")]
    #[arg(requires = "oidc_device_client_id")]
    oidc_device_client_secret_file: Option<PathBuf>,
    /// Further accepted audience of ID tokens, such as kubelogin's client ID (repeatable)
    #[arg(long, value_name = "ID", env = "RAFTSMAN_OIDC_EXTRA_AUDIENCE", requires = "oidc_issuer_url")]
    #[arg(value_delimiter = ',', value_parser = client_id)]
    oidc_extra_audience: Vec<String>,
    /// CA certificates that verify the provider [default: those of the system]
    #[arg(long, value_name = "FILE", env = "RAFTSMAN_OIDC_CA_FILE", requires = "oidc_issuer_url")]
    oidc_ca_file: Option<PathBuf>,
    /// Claim that holds the user name
    #[arg(long, value_name = "CLAIM", env = "RAFTSMAN_OIDC_USERNAME_CLAIM", default_value = "sub")]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    oidc_username_claim: String,
    /// Prefix of user names, or - for none [default: none for the claim email, otherwise ISSUER#]
    #[arg(long, value_name = "TEXT", env = "RAFTSMAN_OIDC_USERNAME_PREFIX", value_parser = prefix)]
    oidc_username_prefix: Option<String>,
    /// Claim that holds the user's groups [default: none]
    #[arg(long, value_name = "CLAIM", env = "RAFTSMAN_OIDC_GROUPS_CLAIM")]
    oidc_groups_claim: Option<String>,
    /// Prefix of group names [default: none]
    #[arg(long, value_name = "TEXT", env = "RAFTSMAN_OIDC_GROUPS_PREFIX", value_parser = prefix)]
    oidc_groups_prefix: Option<String>,
    /// Claim that ID tokens must have, with this value (repeatable)
    #[arg(long, value_name = "CLAIM=VALUE", env = "RAFTSMAN_OIDC_REQUIRED_CLAIM", value_parser = claim)]
    oidc_required_claim: Vec<(String, String)>,
    /// Comma-separated algorithms with which ID tokens may be signed
    #[arg(long, value_name = "ALGORITHM", env = "RAFTSMAN_OIDC_SIGNING_ALGS", default_value = "RS256")]
    #[arg(value_delimiter = ',', value_parser = parse_algorithm)]
    oidc_signing_algs: Vec<Algorithm>,
    /// Scope to request beside openid, replacing the defaults (repeatable) [default: those of offline_access, email, profile and
    /// groups that the provider allows]
    #[arg(long, value_name = "SCOPE", env = "RAFTSMAN_OIDC_SCOPE", requires = "oidc_issuer_url")]
    #[arg(value_delimiter = ',', value_parser = parse_scope)]
    oidc_scope: Vec<String>,
    /// Parameter of authorization requests, such as prompt=consent; an empty value removes a default one (repeatable)
    #[arg(long, value_name = "KEY=VALUE", env = "RAFTSMAN_OIDC_AUTH_PARAM", requires = "oidc_issuer_url")]
    #[arg(value_parser = parse_parameter)]
    oidc_auth_param: Vec<(String, String)>,
    /// Further scope that `raftsman login` and the console request (repeatable)
    #[arg(long, value_name = "SCOPE", env = "RAFTSMAN_OIDC_EXTRA_SCOPE", value_delimiter = ',')]
    oidc_extra_scope: Vec<String>,
    /// Issuer of service account tokens; if repeated, the first one. Tokens of earlier issuers stay valid [default:
    /// https://kubernetes.default.svc]
    #[arg(long, value_name = "URL", env = "RAFTSMAN_SERVICE_ACCOUNT_ISSUER", value_parser = parse_issuer)]
    service_account_issuer: Vec<String>,
    /// Public URL of the service account keys [default: ISSUER/openid/v1/jwks]
    #[arg(long, value_name = "URL", env = "RAFTSMAN_SERVICE_ACCOUNT_JWKS_URI", value_parser = parse_issuer)]
    service_account_jwks_uri: Option<String>,
}

impl IdentityFlags {
    pub fn issuer(&self) -> Issuer {
        Issuer { urls: self.service_account_issuer.clone(), jwks_uri: self.service_account_jwks_uri.clone() }
    }

    /// Reads the files that the flags name.
    pub fn oidc(&self) -> Result<Option<OidcConfig>, Failure> {
        let flags = self.clone();
        let Some((issuer, client_id)) = flags.oidc_issuer_url.zip(flags.oidc_client_id) else { return Ok(None) };
        if issuer == ISSUER || flags.service_account_issuer.contains(&issuer) {
            return Err(Failure::Usage("--oidc-issuer-url must differ from --service-account-issuer".to_owned()));
        }
        let counts = [
            ("scope", flags.oidc_scope.len()),
            ("auth-param", flags.oidc_auth_param.len()),
            ("extra-audience", flags.oidc_extra_audience.len()),
        ];
        if let Some((flag, _)) = counts.iter().find(|(_, count)| *count > VALUES_MAX) {
            return Err(Failure::Usage(format!("--oidc-{flag} takes at most {VALUES_MAX} values")));
        }
        let requires_groups = flags.oidc_required_claim.iter().any(|(name, _)| name == "groups");
        let registration = Registration {
            issuer: issuer.clone(),
            client_id,
            client_secret: flags
                .oidc_client_secret_file
                .map(|path| secret("--oidc-client-secret-file", &path))
                .transpose()?,
            ca: flags.oidc_ca_file.map(|path| certificates(&path)).transpose()?.unwrap_or_default(),
            omit_default_scopes: !flags.oidc_scope.is_empty(),
            extra_scopes: [flags.oidc_scope, flags.oidc_extra_scope].concat(),
            auth_params: flags.oidc_auth_param.into_iter().collect(),
            groups_claim: flags.oidc_groups_claim.clone().or_else(|| (!requires_groups).then(String::new)),
        };
        if registration.auth_params.len() < self.oidc_auth_param.len() {
            return Err(Failure::Usage("--oidc-auth-param repeats a key; give each key once".to_owned()));
        }
        let cli = published(&registration, "cli", flags.oidc_cli_client_id, flags.oidc_cli_client_secret_file)?;
        let device =
            published(&registration, "device", flags.oidc_device_client_id, flags.oidc_device_client_secret_file)?;
        let clients = [&registration].into_iter().chain(&cli).chain(&device);
        let rules = Rules {
            issuer,
            audiences: clients.map(|client| client.client_id.clone()).chain(flags.oidc_extra_audience).collect(),
            algorithms: flags.oidc_signing_algs,
            username_claim: flags.oidc_username_claim,
            username_prefix: flags.oidc_username_prefix.unwrap_or_default(),
            groups_claim: flags.oidc_groups_claim,
            groups_prefix: flags.oidc_groups_prefix.unwrap_or_default(),
            required_claims: flags.oidc_required_claim,
        };
        Ok(Some(OidcConfig { registration, cli, device, rules }))
    }
}

/// The client of the flags `--oidc-KIND-client-*`.
fn published(
    console: &Registration,
    kind: &str,
    id: Option<String>,
    file: Option<PathBuf>,
) -> Result<Option<Registration>, Failure> {
    let flag = format!("--oidc-{kind}-client-secret-file");
    let client_secret = file.map(|path| secret(&flag, &path)).transpose()?;
    if client_secret.is_some() && client_secret == console.client_secret {
        return Err(Failure::Usage(format!("{flag} would publish the console's secret; register a separate client")));
    }
    Ok(id.map(|client_id| Registration { client_id, client_secret, ..console.clone() }))
}

fn client_id(text: &str) -> Result<String, &'static str> {
    (1..=512).contains(&text.len()).then(|| text.to_owned()).ok_or("expected 1 to 512 bytes")
}

fn secret(flag: &str, path: &Path) -> Result<String, Failure> {
    let failed = |problem: String| Failure::Usage(format!("{flag} {}: {problem}", path.display()));
    let text = files::read_text(path).map_err(|error| failed(error.to_string()))?;
    let is_line = !text.is_empty() && !text.contains(char::is_control);
    is_line.then_some(text).ok_or_else(|| failed("expected the secret on one line".to_owned()))
}

fn certificates(path: &Path) -> Result<String, Failure> {
    files::read_certificates(path)
        .map_err(|error| Failure::Usage(format!("--oidc-ca-file {}: {error}", path.display())))
}

fn prefix(text: &str) -> Result<String, &'static str> {
    if text.starts_with("system:") { Err("the prefix system: is reserved") } else { Ok(text.to_owned()) }
}

fn claim(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').filter(|(name, _)| !name.is_empty()).ok_or("expected CLAIM=VALUE")?;
    Ok((name.trim().to_owned(), value.trim().to_owned()))
}
