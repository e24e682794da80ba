//! The options and the result of a list.

use proto::meta_v1::ListMeta;

/// Which objects to list. An empty field excludes none.
#[derive(Clone, Debug, Default)]
pub struct ListOptions {
    /// Empty: all namespaces.
    pub namespace: String,
    pub label_selector: String,
    pub field_selector: String,
}

impl ListOptions {
    pub fn namespace(namespace: &str) -> Self {
        ListOptions { namespace: namespace.to_owned(), ..Default::default() }
    }
}

/// What a list answers; its metadata says as of which revision.
pub struct Page<K> {
    pub metadata: ListMeta,
    pub items: Vec<K>,
}
