//! What somebody wants to do: the question that the authorizer answers.

/// The API group of Raftsman's own resources, which exist only for authorization. All but `files` are cluster-scoped.
pub const OWN_GROUP: &str = "raftsman.io";

/// As much of a request as decides who may send it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Attributes<'a> {
    /// Something about objects.
    Resource(Deed<'a>),
    /// Something else: discovery, health, metrics.
    Path {
        /// The HTTP method in lower case.
        verb: &'a str,
        /// The path.
        path: &'a str,
    },
}

/// A verb and what it is done to.
///
/// `None` means "not known yet, because it is in the body of a gRPC call". It matches if any value would, so the request must
/// be authorized again. A request that has no namespace or no name has `Some("")`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Deed<'a> {
    /// Kubernetes' verb: `get`, `list`, `watch`, `create`, `update`, `patch`, `delete`, `deletecollection`.
    pub verb: &'a str,
    /// The API group; empty for the core group.
    pub group: &'a str,
    /// The plural, e.g. `jobs`.
    pub resource: &'a str,
    /// E.g. `status`; empty for the object itself.
    pub subresource: &'a str,
    /// Empty for all namespaces, and for kinds that have none.
    pub namespace: Option<&'a str>,
    /// The object's name. Empty for a create, and for a list or watch that does not select one `metadata.name`.
    pub name: Option<&'a str>,
}

impl<'a> Attributes<'a> {
    /// The namespace whose RoleBindings apply. Paths have none.
    pub fn namespace(&self) -> Option<&'a str> {
        match self {
            Attributes::Resource(deed) => deed.namespace,
            Attributes::Path { .. } => Some(""),
        }
    }
}

impl<'a> Deed<'a> {
    /// A request that has neither a namespace nor a name.
    pub const fn cluster_wide(verb: &'a str, group: &'a str, resource: &'a str) -> Self {
        Deed { verb, group, resource, subresource: "", namespace: Some(""), name: Some("") }
    }

    /// Puts a request for `/namespaces/N` into the namespace N, as Kubernetes does. So a RoleBinding can allow reading it.
    pub fn scoped(self) -> Self {
        let is_collection = matches!(self.verb, "list" | "watch" | "deletecollection");
        if (self.group, self.resource) == ("", "namespaces") && !is_collection {
            return Deed { namespace: self.name, ..self };
        }
        self
    }
}
