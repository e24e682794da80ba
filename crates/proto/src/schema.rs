//! What patches, OpenAPI and error texts need to know of each message of the kinds, generated from `proto/`.

/// One message.
#[derive(Debug, Clone, Copy)]
pub struct MessageSchema {
    /// The full protobuf name, "k8s.io.api.core.v1.PodSpec".
    pub name: &'static str,
    /// "batch/v1/Job" where the JSON has apiVersion and kind, else empty.
    pub root: &'static str,
    /// The JSON is the list `items` itself.
    pub wrapper: bool,
    /// The JSON is a string, number or free form (Time, Quantity, IntOrString, FieldsV1 ...).
    pub scalar: bool,
    /// How managers share an element of a list that is such a message.
    pub shared: Shared,
    /// Of a kind: the cluster version from which its objects may be stored.
    pub since: u32,
    pub doc: &'static str,
    pub fields: &'static [FieldSchema],
}

/// How managers share a value (server-side apply).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shared {
    /// One has it as a whole.
    Whole,
    /// Each has some fields of the object, or entries of the map.
    Fields,
    /// Each has some scalars of the list.
    Scalars,
    /// Each has some elements of the list, which these of their fields tell apart.
    Elements(&'static [&'static str]),
}

/// One field of a message.
#[derive(Debug, Clone, Copy)]
pub struct FieldSchema {
    pub json_name: &'static str,
    /// The protobuf field number.
    pub number: u32,
    /// The cluster version from which it may be stored.
    pub since: u32,
    /// "string", "bool", "int32", "int64" or "bytes"; empty for messages.
    pub scalar: &'static str,
    /// The full name of the message (of the elements, of the map's values); empty for scalars.
    pub message_name: &'static str,
    pub repeated: bool,
    pub map: bool,
    /// The fields of the message appear in the object around it.
    pub inline: bool,
    /// An object without it is refused.
    pub required: bool,
    /// Written also when unset.
    pub always: bool,
    /// "merge", "replace", "retainKeys", comma separated; empty: a list is replaced as a whole.
    pub patch_strategy: &'static str,
    pub patch_merge_key: &'static str,
    pub shared: Shared,
    /// What it counts as where it is left out, if it is a key of a list's elements.
    pub default: &'static str,
    pub doc: &'static str,
}

include!(concat!(env!("OUT_DIR"), "/schema.rs"));

/// The message of this full protobuf name.
pub fn message(name: &str) -> Option<&'static MessageSchema> {
    MESSAGES.binary_search_by(|m| m.name.cmp(name)).ok().map(|i| &MESSAGES[i])
}

/// All messages, sorted by name.
pub fn messages() -> &'static [MessageSchema] {
    MESSAGES
}

impl MessageSchema {
    /// The field of this JSON name, inlined ones included.
    pub fn field(&self, json_name: &str) -> Option<&'static FieldSchema> {
        self.fields.iter().find(|f| !f.inline && f.json_name == json_name).or_else(|| {
            let mut inlined = self.fields.iter().filter(|f| f.inline);
            inlined.find_map(|f| message(f.message_name)?.field(json_name))
        })
    }
}
