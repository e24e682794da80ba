//! Selects the messages whose codecs are compiled in this crate (see `src/codec.rs`).

use crate::descriptor::rust_path;
use crate::json::message_rules;
use heck::ToUpperCamelCase;
use prost_reflect::{DescriptorPool, MessageDescriptor};
use std::path::Path;

/// Large messages that are not kinds, but are also decoded on their own.
const OTHERS: [&str; 4] = [
    "k8s.io.apimachinery.pkg.apis.meta.v1.ObjectMeta",
    "k8s.io.api.core.v1.PodSpec",
    "k8s.io.api.core.v1.PodStatus",
    "raftsman.v1.CommitRequest",
];

/// Whether the message gets non-generic entry points. A list needs none, because it reuses the code of its items.
pub fn has_entry_points(message: &MessageDescriptor) -> bool {
    let (root, _, _) = message_rules(message);
    (!root.is_empty() && message.get_field_by_name("items").is_none()) || OTHERS.contains(&message.full_name())
}

/// Redirects the derive of each selected message, and of each other Kubernetes message, in the files that prost has written to
/// `out`. Returns the code that implements `prost::Message` for the selected ones.
pub fn generate(pool: &DescriptorPool, out: &Path) -> std::io::Result<String> {
    let mut impls = String::new();
    for message in pool.all_messages().filter(|message| message.parent_message().is_none()) {
        let module = if has_entry_points(&message) {
            impls.push_str(&format!("message!({});\n", rust_path(message.full_name())));
            "derived"
        } else if message.package_name().starts_with("k8s.") {
            "nested"
        } else {
            continue;
        };
        // `Config::message_attribute` would put the attribute above the derive, where rustc rejects it.
        let file = out.join(format!("{}.rs", message.package_name()));
        let item = format!("\npub struct {} {{", message.name().to_upper_camel_case());
        let redirected = format!("\n#[prost(prost_path = \"crate::codec::{module}\")]{item}");
        std::fs::write(&file, std::fs::read_to_string(&file)?.replace(&item, &redirected))?;
    }
    Ok(impls)
}
