//! Whether this machine can join: its token is well-formed, and a server with the pinned CA responds. The token is not sent.

use server::needs::JoinNeeds;
use server::pinned::{self, Error};

use super::report::Check;

const NAME: &str = "join";

pub async fn check(needs: &JoinNeeds) -> Check {
    let token = match &needs.token {
        Ok(token) => token,
        Err(error) => return failure(error, error.fix().as_deref()),
    };
    let mut problems = Vec::new();
    for url in &needs.urls {
        match pinned::connect(url, token).await {
            Ok(_) => {
                return Check::ok(NAME, format!("{url} responds, and has the CA that join token {} pins", token.id));
            }
            Err(error) => problems.push(error),
        }
    }
    let worst = problems.iter().find(|error| matches!(error, Error::Untrusted(_))).or(problems.first());
    match worst {
        Some(Error::Untrusted(problem) | Error::Unavailable(problem)) => failure(&problem.message, problem.fix),
        other => failure(other.map(ToString::to_string).unwrap_or_default(), None),
    }
}

fn failure(message: impl ToString, fix: Option<&str>) -> Check {
    Check::failure(NAME, message.to_string(), fix.unwrap_or("check --join and the token"))
}
