//! `raftsman login` and `logout`.
//!
//! The tokens are in a file of their own. The kubeconfig runs `raftsman login --get-token FILE` as a credential plugin.

mod attempts;
mod browser;
mod kubeconfig;
mod saved;

use std::path::PathBuf;

use api::text::printable;
use clap::Args;
use client::Config;
use exit_code::Failure;
use oidc::{Provider, Registration};
use proto::raftsman_v1::IdentityProvider;

use self::attempts::SignedIn;
use self::browser::Browser;
use self::kubeconfig::Kubeconfig;
use self::saved::{Saved, TokenFile};
use crate::connection::{Connection, connect};

pub const HELP: &str = "\
Examples:
  # The first time
  raftsman login https://raftsman.example.com:6443 --certificate-authority ca.crt

  # Again, on a machine without a browser
  raftsman login --device

It adds a context to --kubeconfig, the first file in $KUBECONFIG or ~/.kube/config, and selects it.
The context is named after the server, or by --context. Comments in that file are lost.";

#[derive(Debug, Args)]
pub struct LoginArgs {
    /// URL of an API server [default: that of the current context]
    #[arg(value_name = "URL", value_parser = server)]
    server: Option<http::uri::Authority>,
    /// The cluster's CA certificate: pki/ca.crt on a server [default: that of the context]
    #[arg(long, value_name = "FILE")]
    certificate_authority: Option<PathBuf>,
    /// Sign in with a code, in a browser on any device
    #[arg(long)]
    device: bool,
    /// Print the link without opening a browser
    #[arg(long)]
    no_browser: bool,
    /// Port of the redirect URI http://localhost:PORT; 0 picks a free one
    #[arg(long, value_name = "PORT", default_value_t = 8000, conflicts_with = "device")]
    port: u16,
    /// Client secret; some providers require one even from desktop applications [default: the one that the server publishes, or
    /// the last one given]
    #[arg(long, value_name = "SECRET", env = "RAFTSMAN_OIDC_CLIENT_SECRET", hide_env_values = true)]
    client_secret: Option<String>,
    /// Print the token of this sign-in file as an ExecCredential; it is refreshed if necessary; the kubeconfig runs this
    #[arg(long, value_name = "FILE", conflicts_with_all = ["server", "device"])]
    get_token: Option<PathBuf>,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, Args)]
pub struct LogoutArgs {
    #[command(flatten)]
    connection: Connection,
}

pub async fn run(args: LoginArgs) -> Result<(), Failure> {
    if let Some(path) = &args.get_token {
        println!("{}", saved::credential(path).await?);
        return Ok(());
    }
    let named = args.server.as_ref().map(|server| server.host());
    let kubeconfig = Kubeconfig::read(&args.connection, named)?;
    let (cluster, path) = (cluster(&args, &kubeconfig)?, kubeconfig.token_file()?);
    let mut published = connect(cluster.clone())?.identity_provider().await?;
    if args.device && !published.device_client_id.is_empty() {
        published.client_id.clone_from(&published.device_client_id);
        published.client_secret.clone_from(&published.device_client_secret);
    }
    let is_secret_published = args.client_secret.is_none() && !published.client_secret.is_empty();
    let registration = registration(published, args.client_secret, TokenFile::lock(&path)?.read().ok());

    let provider = Provider::discover(&registration).await.map_err(saved::failure)?;
    let mut browser = if args.device { None } else { Some(Browser::listen(args.port, !args.no_browser).await?) };
    let result = attempts::sign_in(&provider, &cluster, browser.as_mut()).await;
    if let Some(browser) = browser {
        browser.close(result.is_ok()).await;
    }
    let SignedIn { tokens, user, groups } = result?;
    let saved = Saved { registration, is_secret_published, tokens, outage: None };
    saved.warn(&[]);
    TokenFile::lock(&path)?.write(&saved)?;
    println!("Signed in as {}, in the groups {}.", printable(&user), printable(&groups.join(", ")));
    // The file may have changed while the user was signing in.
    Kubeconfig::read(&args.connection, Some(&kubeconfig.context))?.write(&cluster, args.connection.namespace_flag())
}

/// Of an earlier sign-in, only a secret that the user gave for the same client is reused.
fn registration(published: IdentityProvider, secret: Option<String>, earlier: Option<Saved>) -> Registration {
    let IdentityProvider { issuer, client_id, ca, extra_scopes, omit_default_scopes, groups_claim, .. } = published;
    let earlier = earlier.filter(|saved| !saved.is_secret_published).map(|saved| saved.registration);
    let earlier = earlier.filter(|earlier| (&earlier.issuer, &earlier.client_id) == (&issuer, &client_id));
    let is_set = |secret: &String| !secret.is_empty();
    let secret = secret.or(Some(published.client_secret).filter(is_set)).or_else(|| earlier?.client_secret);
    let (client_secret, auth_params) = (secret.filter(is_set), published.auth_params.into_iter().collect());
    Registration { issuer, client_id, client_secret, ca, omit_default_scopes, extra_scopes, auth_params, groups_claim }
}

fn cluster(args: &LoginArgs, kubeconfig: &Kubeconfig) -> Result<Config, Failure> {
    let read = |path: &PathBuf| {
        let pem = data_dir::files::read_certificates(path).map(String::into_bytes);
        pem.map_err(|error| Failure::Usage(format!("--certificate-authority {}: {error}", path.display())))
    };
    let ca = args.certificate_authority.as_ref().map(read).transpose()?.or_else(|| kubeconfig.ca());
    match (args.server.as_ref().map(|server| format!("https://{server}")).or_else(|| kubeconfig.server()), ca) {
        (Some(server), Some(ca)) => Ok(Config { servers: vec![server], ca: Some(ca), ..Config::default() }),
        _ => Err(Failure::Usage(
            "the first sign-in needs the server's URL and --certificate-authority; ask an administrator for both"
                .to_owned(),
        )),
    }
}

fn server(text: &str) -> Result<http::uri::Authority, &'static str> {
    let authority = text.strip_prefix("https://").unwrap_or(text).trim_end_matches('/');
    authority.parse().ok().filter(|_| !text.contains('@')).ok_or("expected https://HOST:PORT")
}

impl LogoutArgs {
    /// Runs the command to its end.
    pub fn run(self) -> Result<(), Failure> {
        crate::dispatch::block_on(async {
            let kubeconfig = Kubeconfig::read(&self.connection, None)?;
            let file = TokenFile::lock(&kubeconfig.token_file()?)?;
            let Saved { registration, tokens, .. } = file.read()?;
            file.remove()?;
            if let Err(error) = async { Provider::discover(&registration).await?.revoke(&tokens).await }.await {
                eprintln!("Warning: a copy of the refresh token would still work: {}", printable(&error.to_string()));
            }
            println!("Signed out of {}.", kubeconfig.context);
            Ok(())
        })
    }
}
