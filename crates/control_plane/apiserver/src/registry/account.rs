//! What a new Pod takes over from its ServiceAccount: whether it finds a token, and the secrets by which its images are pulled.
//! Kubernetes' admission plugin ServiceAccount decides on the same.

use api::cause::CauseType;
use api::meta::Object as _;
use api::status;
use apiserver_core::model::object::Object;
use apiserver_core::model::resource::{self, Target};
use proto::core_v1::{Pod, PodSpec, ServiceAccount};

use super::{Registry, StatusError};

/// The account of a Pod that names none. Each namespace has it, and gets it again when somebody deletes it.
const DEFAULT: &str = "default";

impl Registry {
    /// Whether the cache knows the account of `object`. What is no Pod has none, and needs none.
    ///
    /// # Errors
    /// 403 in Kubernetes' words for an account that does not exist. A Pod with the account `default` is taken all the same.
    pub(super) fn with_account(&self, namespace: &str, object: &mut dyn Object) -> Result<bool, StatusError> {
        let Some(pod) = object.downcast_mut::<Pod>() else { return Ok(true) };
        let spec = pod.spec.get_or_insert_default();
        let resource = resource::find("", "v1", "serviceaccounts").expect("ServiceAccounts are served");
        let account = self.cached(Target { resource, namespace, name: &spec.service_account_name });
        match account.and_then(|account| account.decode().downcast::<ServiceAccount>()) {
            Some(account) => take_over(spec, account),
            None if spec.service_account_name == DEFAULT => return Ok(false),
            None => return Err(unknown(namespace, pod)),
        }
        Ok(true)
    }
}

fn unknown(namespace: &str, pod: &Pod) -> StatusError {
    let account = pod.spec.as_ref().map_or("", |spec| &spec.service_account_name);
    let quoted = api::field::quote(account);
    let cause = format!("error looking up service account {namespace}/{account}: serviceaccount {quoted} not found");
    // A generated name is another one in each try. With it in the message, each try would make a new event.
    let name = Some(&pod.meta().generate_name).filter(|base| !base.is_empty()).unwrap_or(&pod.meta().name);
    status::forbidden(apiserver_core::model::resource::pods().info, name, &cause)
        .because([CauseType::ServiceAccountMissing.named(account)])
}

/// The Pod's own word comes first.
fn take_over(spec: &mut PodSpec, account: ServiceAccount) {
    if spec.automount_service_account_token.is_none() {
        // Where nobody says anything there is a token. So only a "no" needs to stand in the Pod.
        spec.automount_service_account_token = account.automount_service_account_token.filter(|mounts| !*mounts);
    }
    if spec.image_pull_secrets.is_empty() {
        spec.image_pull_secrets = account.image_pull_secrets;
    }
}

#[cfg(test)]
mod tests {
    use proto::core_v1::LocalObjectReference;

    use super::*;

    #[test]
    fn a_pod_takes_over_what_it_does_not_say_itself() {
        let secrets = |name: &str| vec![LocalObjectReference { name: name.into() }];
        let of_account = |mounts| ServiceAccount {
            automount_service_account_token: mounts,
            image_pull_secrets: secrets("of-account"),
            ..ServiceAccount::default()
        };
        let taken = |mounts, image_pull_secrets, account| {
            let mut spec =
                PodSpec { automount_service_account_token: mounts, image_pull_secrets, ..PodSpec::default() };
            take_over(&mut spec, of_account(account));
            (spec.automount_service_account_token, spec.image_pull_secrets)
        };
        assert_eq!(taken(None, Vec::new(), Some(false)), (Some(false), secrets("of-account")));
        assert_eq!(taken(None, Vec::new(), Some(true)), (None, secrets("of-account")));
        assert_eq!(taken(Some(true), secrets("own"), Some(false)), (Some(true), secrets("own")));
    }
}
