//! `docs/reference/fields.md`: the fields that Raftsman adds to Kubernetes' messages, from their proto comments.

use prost_reflect::{DescriptorPool, FieldDescriptor, Kind, MessageDescriptor};

use super::grpc::comment;

/// Added fields have this number or a higher one.
const FIRST_ADDED: u32 = 1000;

const INTRODUCTION: &str = "\
# Added fields

<!-- Generated from proto/ by `make docs`. Do not edit. -->

Every field that Raftsman adds to Kubernetes' types, with its protobuf number. `kubectl explain` shows the same descriptions.
[Extensions](extensions.md) has examples and the detailed rules.
";

#[test]
fn the_page_is_current() {
    let pool = DescriptorPool::decode(proto::FILE_DESCRIPTOR_SET).expect("the descriptors decode");
    let mut extended: Vec<_> = pool.all_messages().filter(|message| added(message).next().is_some()).collect();
    extended.retain(|message| message.parent_file().name().starts_with("k8s.io/"));
    extended.sort_by_key(|message| message.name().to_owned());
    assert!(extended.len() > 10, "only {} messages with added fields were found", extended.len());

    let (mut page, mut own) = (format!("{INTRODUCTION}\n## In Kubernetes' types\n"), Vec::new());
    for message in &extended {
        page += &format!("\n### {}\n\n{}", message.name(), table(added(message)));
        added(message).for_each(|field| collect(&field, &mut own));
    }
    own.sort_by_key(|message| message.name().to_owned());
    page += "\n## Added types\n";
    for message in &own {
        let summary = describe(&comment(&message.parent_file(), message.path(), message.full_name()));
        page += &format!("\n### {}\n\n{summary}\n\n{}", message.name(), table(message.fields()));
    }
    tests::generated::assert_current("docs/reference/fields.md", &page);
}

fn added(message: &MessageDescriptor) -> impl Iterator<Item = FieldDescriptor> {
    message.fields().filter(|field| field.number() >= FIRST_ADDED)
}

/// Whether the type of an added field is Raftsman's too, and so has a section on this page.
fn is_own(message: &MessageDescriptor) -> bool {
    !message.is_map_entry() && !["Time", "MicroTime", "Quantity", "Toleration"].contains(&message.name())
}

/// Adds Raftsman's messages below `field`, each once.
fn collect(field: &FieldDescriptor, found: &mut Vec<MessageDescriptor>) {
    if let Kind::Message(message) = field.kind()
        && is_own(&message)
        && !found.contains(&message)
    {
        found.push(message.clone());
        message.fields().for_each(|field| collect(&field, found));
    }
}

fn table(fields: impl Iterator<Item = FieldDescriptor>) -> String {
    let mut text = "| Field | Number | Type | Description |\n|---|---|---|---|\n".to_owned();
    for field in fields {
        let about = describe(&comment(&field.parent_file(), field.path(), field.full_name()));
        text += &format!("| `{}` | {} | {} | {about} |\n", field.name(), field.number(), type_of(&field));
    }
    text
}

fn type_of(field: &FieldDescriptor) -> String {
    let element = match field.kind() {
        Kind::Message(entry) if field.is_map() => format!("map of {}", type_of(&entry.map_entry_value_field())),
        Kind::Message(message) if is_own(&message) => {
            format!("[`{}`](#{})", message.name(), message.name().to_lowercase())
        }
        Kind::Message(message) => format!("`{}`", message.name()),
        scalar => format!("`{scalar:?}`"),
    };
    if field.is_list() { format!("list of {element}") } else { element }
}

fn describe(comment: &str) -> String {
    comment.trim_end_matches(" Raftsman extension.").to_owned()
}
