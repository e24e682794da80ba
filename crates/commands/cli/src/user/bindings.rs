//! RoleBindings and ClusterRoleBindings as one type, and the bindings that `user add` maintains.

use std::fmt;

use api::kinds::rbac::GROUP;
use client::{Client, ListOptions};
use exit_code::Failure;
use proto::meta_v1::{DeleteOptions, ObjectMeta, Preconditions};
use proto::rbac_v1::{ClusterRole, ClusterRoleBinding, Role, RoleBinding, RoleRef, Subject};

/// The label of the bindings that `user add` creates, and that it and `user revoke` may delete.
const MANAGED_BY: (&str, &str) = ("app.kubernetes.io/managed-by", "raftsman-user");

/// A RoleBinding or, without a namespace, a ClusterRoleBinding.
#[derive(Clone, Debug, Default)]
pub struct Binding {
    pub metadata: ObjectMeta,
    pub role: RoleRef,
    pub subjects: Vec<Subject>,
}

impl Binding {
    /// The binding that `user add` creates.
    pub fn new(user: &str, namespace: &str, role: RoleRef) -> Binding {
        let metadata = ObjectMeta {
            name: format!("raftsman:user:{user}:{}", role.name),
            namespace: namespace.to_owned(),
            labels: [(MANAGED_BY.0.to_owned(), MANAGED_BY.1.to_owned())].into(),
            ..ObjectMeta::default()
        };
        let subject = Subject { kind: "User".into(), api_group: GROUP.into(), name: user.into(), ..Subject::default() };
        Binding { metadata, role, subjects: vec![subject] }
    }

    /// All bindings of the cluster.
    pub async fn all(client: &Client) -> Result<Vec<Binding>, client::Error> {
        let mut all = Binding::list::<ClusterRoleBinding>(client, "").await?;
        all.extend(Binding::list::<RoleBinding>(client, "").await?);
        Ok(all)
    }

    /// The RoleBindings of a namespace, or the ClusterRoleBindings if it is empty.
    async fn in_scope(client: &Client, namespace: &str) -> Result<Vec<Binding>, client::Error> {
        match namespace {
            "" => Binding::list::<ClusterRoleBinding>(client, "").await,
            _ => Binding::list::<RoleBinding>(client, namespace).await,
        }
    }

    async fn list<K: client::Resource + Into<Binding>>(
        client: &Client,
        namespace: &str,
    ) -> Result<Vec<Binding>, client::Error> {
        Ok(client.list::<K>(ListOptions::namespace(namespace)).await?.items.into_iter().map(Into::into).collect())
    }

    /// Whether a subject has this kind (`User`, `Group`) and name.
    pub fn names(&self, kind: &str, name: &str) -> bool {
        self.subjects.iter().any(|subject| subject.kind == kind && subject.name == name)
    }

    /// The user for whom `user add` created it. A binding that has since been given further subjects belongs to nobody.
    pub fn owner(&self) -> Option<&str> {
        let is_managed = self.metadata.labels.get(MANAGED_BY.0).is_some_and(|value| value == MANAGED_BY.1);
        match &self.subjects[..] {
            [subject] if is_managed && subject.kind == "User" => Some(&subject.name),
            _ => None,
        }
    }

    /// `rolebinding NAME in namespace NS`, for messages.
    pub fn reference(&self) -> String {
        match self.metadata.namespace.as_str() {
            "" => format!("clusterrolebinding {}", self.metadata.name),
            namespace => format!("rolebinding {} in namespace {namespace}", self.metadata.name),
        }
    }

    /// Makes this the only role that `user add` has given its user in its scope. Returns the bindings that it replaced.
    pub async fn ensure(&self, client: &Client) -> Result<Vec<Binding>, Failure> {
        let existing = Binding::in_scope(client, &self.metadata.namespace).await?;
        let (same_name, others): (Vec<_>, Vec<_>) =
            existing.into_iter().partition(|other| other.metadata.name == self.metadata.name);
        match same_name.first() {
            None => self.create(client).await?,
            Some(old) if old.role == self.role && old.subjects.contains(&self.subjects[0]) => {}
            Some(old) => {
                return Err(Failure::Failed(format!("{} has another role or user; delete it first", old.reference())));
            }
        }
        let replaced: Vec<Binding> = others.into_iter().filter(|other| other.owner() == self.owner()).collect();
        for old in &replaced {
            old.delete(client).await.map_err(|error| Failure::from(error).and(&format!("the user still has {old}")))?;
        }
        Ok(replaced)
    }

    async fn create(&self, client: &Client) -> Result<(), client::Error> {
        let (metadata, role_ref, subjects) =
            (Some(self.metadata.clone()), Some(self.role.clone()), self.subjects.clone());
        let created = match self.metadata.namespace.as_str() {
            "" => client.create(ClusterRoleBinding { metadata, subjects, role_ref }).await.map(drop),
            _ => client.create(RoleBinding { metadata, subjects, role_ref }).await.map(drop),
        };
        // The same command may be running twice.
        created.or_else(|error| if error.is_already_exists() { Ok(()) } else { Err(error) })
    }

    pub async fn delete(&self, client: &Client) -> Result<(), client::Error> {
        let ObjectMeta { namespace, name, uid, .. } = &self.metadata;
        let preconditions = Some(Preconditions { uid: Some(uid.clone()), resource_version: None });
        let options = DeleteOptions { preconditions, ..DeleteOptions::default() };
        let deleted = match namespace.as_str() {
            "" => client.delete::<ClusterRoleBinding>("", name, options).await.map(drop),
            _ => client.delete::<RoleBinding>(namespace, name, options).await.map(drop),
        };
        deleted.or_else(|error| if error.is_not_found() { Ok(()) } else { Err(error) })
    }
}

/// `role edit in namespace team-a`.
impl fmt::Display for Binding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.metadata.namespace.as_str() {
            "" => write!(f, "role {} in all namespaces", self.role.name),
            namespace => write!(f, "role {} in namespace {namespace}", self.role.name),
        }
    }
}

impl From<RoleBinding> for Binding {
    fn from(RoleBinding { metadata, subjects, role_ref }: RoleBinding) -> Binding {
        Binding { metadata: metadata.unwrap_or_default(), role: role_ref.unwrap_or_default(), subjects }
    }
}

impl From<ClusterRoleBinding> for Binding {
    fn from(ClusterRoleBinding { metadata, subjects, role_ref }: ClusterRoleBinding) -> Binding {
        RoleBinding { metadata, subjects, role_ref }.into()
    }
}

/// The ClusterRole of this name, or else the namespace's Role. A namespace's admins can create Roles, so a Role must not be
/// able to stand in for `view` or `edit`.
pub async fn find_role(client: &Client, namespace: &str, name: &str) -> Result<RoleRef, Failure> {
    let reference = |kind: &str| RoleRef { api_group: GROUP.into(), kind: kind.into(), name: name.into() };
    if exists::<ClusterRole>(client, "", name).await? {
        return Ok(reference("ClusterRole"));
    }
    if !namespace.is_empty() && exists::<Role>(client, namespace, name).await? {
        return Ok(reference("Role"));
    }
    Err(Failure::Failed(format!(
        "role {name:?} not found; use view, edit, admin or cluster-admin, or a name from `kubectl get clusterroles,roles`"
    )))
}

async fn exists<K: client::Resource>(client: &Client, namespace: &str, name: &str) -> Result<bool, client::Error> {
    match client.get::<K>(namespace, name).await {
        Err(error) if error.is_not_found() => Ok(false),
        found => found.map(|_| true),
    }
}
