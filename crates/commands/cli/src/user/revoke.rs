//! `raftsman user revoke`.

use client::Client;
use exit_code::Failure;
use proto::raftsman_v1::ListUserTokensRequest;

use super::ClusterArgs;
use super::bindings::Binding;
use crate::workload::delivery::warn;

pub const AFTER_HELP: &str = "\
Watches, logs and exec sessions that use the tokens end. The user's Jobs keep running.
Single sign-on and certificates are not affected: `raftsman user block` ends all access.
With --namespace, only the role in that namespace is removed; the tokens are revoked too if the user
has no other role and no group.

Examples:
  raftsman user revoke alice
  raftsman user revoke alice --token k3v9x2mq
  raftsman user revoke alice --namespace team-a";

#[derive(Debug, clap::Args)]
pub struct RevokeArgs {
    /// The user's name
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    name: String,
    /// Revoke only the token with this ID, as `user list` shows it, and keep the roles
    #[arg(long, value_name = "ID", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    token: Option<String>,
    #[command(flatten)]
    cluster: ClusterArgs,
}

pub async fn run(args: RevokeArgs) -> Result<(), Failure> {
    args.cluster.connection().reject_empty_namespace().map_err(Failure::Usage)?;
    let (client, user) = (&args.cluster.connection().open()?.client, args.name.as_str());
    let (found, what) = match (&args.token, args.cluster.connection.namespace_flag()) {
        // The message leaves the value out: it may be the token itself, given by mistake.
        (Some(id), _) => (revoke_tokens(client, user, id).await?, "token with that ID".to_owned()),
        (None, Some(namespace)) => (
            remove_from_namespace(client, user, namespace).await?,
            format!("role from `user add` in namespace {namespace}"),
        ),
        (None, None) => (revoke_all(client, user).await?, "tokens or roles from `user add`".to_owned()),
    };
    if args.token.is_none() && args.cluster.connection.namespace_flag().is_none() {
        crate::access::warn_of_remaining_access(client, user).await;
    } else if found {
        crate::access::note_other_access(user);
    }
    if found { Ok(()) } else { Err(Failure::Failed(format!("user {user:?} has no {what}; see `raftsman user list`"))) }
}

/// The tokens go first, because that ends the access. Without its roles, a later user of the same name starts with none.
async fn revoke_all(client: &Client, user: &str) -> Result<bool, Failure> {
    let had_tokens = revoke_tokens(client, user, "").await?;
    let removed = async {
        let (own, foreign): (Vec<_>, Vec<_>) =
            bindings_of(client, user).await?.into_iter().partition(|it| it.owner().is_some());
        remove(client, user, &own).await?;
        warn_of_remaining(user, &foreign);
        Ok::<_, client::Error>(!own.is_empty())
    };
    let unfinished =
        |error| Failure::from(error).and("the user has no tokens left; repeat the command to remove the roles");
    Ok(removed.await.map_err(unfinished)? || had_tokens)
}

async fn remove_from_namespace(client: &Client, user: &str, namespace: &str) -> Result<bool, Failure> {
    let is_here = |binding: &Binding| binding.metadata.namespace == namespace;
    let (own, mut others): (Vec<_>, Vec<_>) =
        bindings_of(client, user).await?.into_iter().partition(|binding| is_here(binding) && binding.owner().is_some());
    if own.is_empty() {
        return Ok(false);
    }
    let tokens = client.user_tokens(ListUserTokensRequest { user: user.to_owned(), sha256: String::new() }).await?;
    if others.is_empty() && tokens.iter().all(|token| token.groups.is_empty()) {
        revoke_tokens(client, user, "").await?;
    }
    remove(client, user, &own).await?;
    others.retain(|binding| is_here(binding) || binding.metadata.namespace.is_empty());
    warn_of_remaining(user, &others);
    Ok(true)
}

/// Returns whether there were any.
async fn revoke_tokens(client: &Client, user: &str, id: &str) -> Result<bool, client::Error> {
    let revoked = client.revoke_user_tokens(user, id).await?;
    revoked.iter().for_each(|token| println!("Revoked token {} of {user}.", token.id));
    crate::connection::warn_of_absent_servers(client).await;
    Ok(!revoked.is_empty())
}

async fn bindings_of(client: &Client, user: &str) -> Result<Vec<Binding>, client::Error> {
    Ok(Binding::all(client).await?.into_iter().filter(|binding| binding.names("User", user)).collect())
}

async fn remove(client: &Client, user: &str, bindings: &[Binding]) -> Result<(), client::Error> {
    for binding in bindings {
        binding.delete(client).await?;
        println!("Removed {binding} from {user}.");
    }
    Ok(())
}

fn warn_of_remaining(user: &str, bindings: &[Binding]) {
    let text = |binding: &Binding| format!("{} still gives {user} the role {}", binding.reference(), binding.role.name);
    warn(&bindings.iter().map(text).collect::<Vec<_>>());
}
