//! `raftsman login` and `logout`.
//!
//! The tokens are in a file of their own. The kubeconfig runs `raftsman login --get-token FILE` as a credential plugin.

mod browser;
mod kubeconfig;
mod saved;

use std::path::PathBuf;

use api::text::printable;
use clap::Args;
use client::{Config, Identity};
use exit_code::Failure;
use oidc::{Provider, Registration};
use proto::raftsman_v1::IdentityProvider;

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
    /// Client secret, for a provider that requires one even from desktop applications
    #[arg(long, value_name = "SECRET", env = "RAFTSMAN_OIDC_CLIENT_SECRET", hide_env_values = true)]
    client_secret: Option<String>,
    /// Refresh the sign-in in this file if necessary, and print its token as an ExecCredential; the kubeconfig runs this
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
        println!("{}", TokenFile::lock(path)?.credential().await?);
        return Ok(());
    }
    let named = args.server.as_ref().map(|server| server.host());
    let kubeconfig = Kubeconfig::read(&args.connection, named)?;
    let (cluster, path) = (cluster(&args, &kubeconfig)?, kubeconfig.token_file()?);
    let IdentityProvider { issuer, client_id, ca, extra_scopes } =
        connect(cluster.clone())?.identity_provider().await?;
    let earlier = TokenFile::lock(&path)?.read().ok().map(|saved| saved.registration);
    let earlier = earlier.filter(|earlier| (&earlier.issuer, &earlier.client_id) == (&issuer, &client_id));
    let client_secret = args.client_secret.or_else(|| earlier?.client_secret);
    let registration = Registration { issuer, client_id, client_secret, ca, extra_scopes };

    let provider = Provider::discover(&registration).await.map_err(saved::failure)?;
    let tokens = if args.device {
        let show =
            |url: &str, code: &str| eprintln!("Open {} and confirm the code {}", printable(url), printable(code));
        provider.device(show).await.map_err(saved::failure)?
    } else {
        browser::sign_in(&provider, args.port, !args.no_browser).await?
    };
    let signed_in = connect(Config { identity: Identity::Token(tokens.id_token.clone()), ..cluster.clone() })?;
    let user = signed_in.whoami().await?;
    if tokens.refresh_token.is_none() {
        eprintln!(
            "Warning: the provider has issued no refresh token, so this sign-in ends with its ID token; allow the client offline access"
        );
    }
    TokenFile::lock(&path)?.write(&Saved { registration, tokens })?;
    println!("Signed in as {}, in the groups {}.", printable(&user.username), printable(&user.groups.join(", ")));
    // The file may have changed while the user was signing in.
    Kubeconfig::read(&args.connection, Some(&kubeconfig.context))?.write(&cluster, args.connection.namespace_flag())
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
            let Saved { registration, tokens } = file.read()?;
            file.remove()?;
            if let Err(error) = async { Provider::discover(&registration).await?.revoke(&tokens).await }.await {
                eprintln!("Warning: a copy of the refresh token would still work: {}", printable(&error.to_string()));
            }
            println!("Signed out of {}.", kubeconfig.context);
            Ok(())
        })
    }
}
