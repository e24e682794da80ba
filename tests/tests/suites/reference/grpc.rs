//! `docs/reference/grpc.md`, generated from the proto descriptors and their comments.

use prost_reflect::{
    DescriptorPool, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor, MethodDescriptor, ServiceDescriptor,
};

const PACKAGE: &str = "raftsman.v1";
/// The methods that the service of every kind has.
const COMMON: [&str; 7] = ["Create", "Update", "UpdateStatus", "Get", "List", "Watch", "Delete"];
/// The start of the comment of a service that only Raftsman's own components call.
const INTERNAL: &str = "Internal: ";

const INTRODUCTION: &str = "\
# gRPC API reference

<!-- Generated from proto/ by `make docs`. Do not edit. -->

The API port serves the package `raftsman.v1`, server reflection and `grpc.health.v1.Health`. The
[gRPC guide](../guides/grpc.md) covers authentication and stub generation. See [API conventions](api.md#grpc) for
pagination, watches and warnings.

Types that this page does not define, such as `Job` and `Status`, are Kubernetes' protobuf messages, which are in
[proto/k8s.io](../../proto/k8s.io). [Extensions](extensions.md) describes the fields that Raftsman adds to them.

- [Status codes](#status-codes)
- [Resource services](#resource-services): create, read, update, delete and watch objects
- [Other methods](#other-methods): apply manifests, follow and retry Jobs, read logs, issue tokens
- [Management services](#management-services): servers, joining, users, certificates, encryption
- [Internal services](#internal-services)

## Status codes

The details of an error contain the Kubernetes `Status` that the REST API would return. Its HTTP code determines the
gRPC code. Codes with a special meaning are listed with each method.

| gRPC code | HTTP code | Meaning |
|---|---|---|
| `INVALID_ARGUMENT` | 400, 422 | The request is malformed or fails validation |
| `UNAUTHENTICATED` | 401 | The credentials are missing or invalid |
| `PERMISSION_DENIED` | 403 | The operation is not allowed |
| `NOT_FOUND` | 404 | The object or its namespace does not exist |
| `UNIMPLEMENTED` | 405 | The method is not supported |
| `ALREADY_EXISTS` | 409 | The name is in use |
| `ABORTED` | 409 | The request conflicts with the current state of the object |
| `OUT_OF_RANGE` | 410 | The revision or continue token has expired |
| `RESOURCE_EXHAUSTED` | 413, 429 | The request exceeds a size or rate [limit](limits.md) |
| `UNAVAILABLE` | 503 | The server cannot serve the request now; retry |
| `DEADLINE_EXCEEDED` | 504 | The request timed out; a write may or may not have been stored |
| `INTERNAL` | other | Any other error |
";

/// The services behind the administrators' commands, without the suffix `Service`.
const MANAGEMENT: [&str; 9] =
    ["Certificate", "Cluster", "Encryption", "Join", "JoinToken", "Member", "Status", "User", "Webhook"];
const MANAGEMENT_HEADING: &str = "\n## Management services\n\nThe `raftsman` commands for administrators use these services. Their \
                                  messages are in the linked files.\n";
const INTERNAL_HEADING: &str = "\n## Internal services\n\nRaftsman's components use these services to talk to each other; applications do \
                                not need them. Their messages are\ndocumented in the linked files. The store also serves the etcd v3 \
                                API: see [Compatibility](compatibility.md).\n";

#[test]
fn the_page_is_current() {
    let pool = DescriptorPool::decode(proto::FILE_DESCRIPTOR_SET).expect("the descriptors decode");
    let mut services: Vec<_> = pool.services().filter(|service| service.full_name().starts_with("raftsman.")).collect();
    services.sort_by_key(|service| service.name().to_owned());
    let (internal, public): (Vec<_>, Vec<_>) =
        services.into_iter().partition(|service| about(service).starts_with(INTERNAL));
    let (management, public): (Vec<_>, Vec<_>) =
        public.into_iter().partition(|service| MANAGEMENT.contains(&service.name().trim_end_matches("Service")));
    let tables = service_table(MANAGEMENT_HEADING, &management) + &service_table(INTERNAL_HEADING, &internal);
    let page = [INTRODUCTION, &resource_services(&public), &other_methods(&public), &tables];
    tests::generated::assert_current("docs/reference/grpc.md", &page.concat());
}

/// The kind that the service manages, if it is a resource service.
fn kind_of(service: &ServiceDescriptor) -> Option<MessageDescriptor> {
    let method = |name| service.methods().find(|method| method.name() == name);
    method("Watch").and(method("Get")).map(|get| get.output())
}

fn is_common(method: &MethodDescriptor) -> bool {
    kind_of(method.parent_service()).is_some() && COMMON.contains(&method.name())
}

/// Describes the common methods once, and fails if a kind deviates from that description.
fn resource_services(services: &[ServiceDescriptor]) -> String {
    let mut text = "\n## Resource services\n\n| Service | `Kind` | Field `kind` |\n|---|---|---|\n".to_owned();
    let mut pattern = None;
    for (service, kind) in services.iter().filter_map(|service| Some((service, kind_of(service)?))) {
        let methods: Vec<_> = service.methods().filter(is_common).collect();
        let object = methods[0].input().get_field(1).expect("Create takes the object");
        text += &format!("| {} | `{}` | `{}` |\n", source_link(service), kind.full_name(), object.name());
        let names = Names { kind: Some(kind.name()) };
        let described = names.methods(&methods) + &names.messages(&methods, "###");
        assert_eq!(*pattern.get_or_insert_with(|| described.clone()), described, "{} deviates", service.name());
    }
    text += "\nEach of these services has the methods below. `Kind` stands for the kind's name and `kind` for its field: \
             in `JobService`,\n`KindCreateRequest` is `JobCreateRequest`, and its object is in the field `job`.\n";
    text + &pattern.expect("there are resource services")
}

fn other_methods(services: &[ServiceDescriptor]) -> String {
    let (mut text, names) = ("\n## Other methods\n".to_owned(), Names { kind: None });
    for service in services {
        let methods: Vec<_> = service.methods().filter(|method| !is_common(method)).collect();
        if methods.is_empty() {
            continue;
        }
        let summary = kind_of(service)
            .map_or_else(|| about(service), |_| "In addition to the [common methods](#resource-services):".to_owned());
        text += &format!("\n### {}\n\n{summary}\n", service.name());
        text += &(names.methods(&methods) + &names.messages(&methods, "####"));
    }
    text
}

fn service_table(heading: &str, services: &[ServiceDescriptor]) -> String {
    let mut text = format!("{heading}\n| Service | Port | Methods | Purpose |\n|---|---|---|---|\n");
    for service in services {
        let port = if service.package_name() == PACKAGE { "API" } else { "peer" };
        let methods: Vec<_> =
            service.methods().map(|method| format!("`{}` ({})", method.name(), call(&method))).collect();
        text += &format!("| {} | {port} | {} | {} |\n", source_link(service), methods.join(", "), about(service));
    }
    text
}

/// Renders tables. With a `kind`, its name is replaced by a placeholder.
struct Names<'a> {
    kind: Option<&'a str>,
}

impl Names<'_> {
    fn name(&self, message: &MessageDescriptor) -> String {
        let rest = self.kind.and_then(|kind| message.name().strip_prefix(kind));
        rest.map_or_else(|| message.name().to_owned(), |rest| format!("Kind{rest}"))
    }

    /// The message's name, as a link if this page defines it.
    fn reference(&self, message: &MessageDescriptor) -> String {
        let name = self.name(message);
        if message.package_name() == PACKAGE {
            format!("[`{name}`](#{})", name.to_lowercase())
        } else {
            format!("`{name}`")
        }
    }

    fn methods(&self, methods: &[MethodDescriptor]) -> String {
        let mut text = "\n| Method | Call | Request | Response | Description |\n|---|---|---|---|---|\n".to_owned();
        for method in methods {
            let (request, response) = (self.reference(&method.input()), self.reference(&method.output()));
            let description = comment(&method.parent_file(), method.path(), method.full_name());
            text += &format!("| `{}` | {} | {request} | {response} | {description} |\n", method.name(), call(method));
        }
        text
    }

    /// A section for each of Raftsman's messages that the methods use.
    fn messages(&self, methods: &[MethodDescriptor], heading: &str) -> String {
        let mut messages = Vec::new();
        for message in methods.iter().flat_map(|method| [method.input(), method.output()]) {
            collect(message, &mut messages);
        }
        let mut text = String::new();
        for message in messages {
            let summary = comment(&message.parent_file(), message.path(), message.full_name());
            text += &format!("\n{heading} {}\n\n{summary}\n\n", self.name(&message));
            text += "| Field | Type | Description |\n|---|---|---|\n";
            text.extend(message.fields().map(|field| self.field(&field)));
        }
        text
    }

    fn field(&self, field: &FieldDescriptor) -> String {
        let (name, value) = match field.kind() {
            Kind::Message(message) if Some(message.name()) == self.kind => ("kind", self.reference(&message)),
            Kind::Message(entry) if field.is_map() => {
                let (key, value) = (entry.map_entry_key_field().kind(), entry.map_entry_value_field().kind());
                (field.name(), format!("`map<{key:?}, {value:?}>`"))
            }
            Kind::Message(message) => (field.name(), self.reference(&message)),
            scalar => (field.name(), format!("`{scalar:?}`")),
        };
        let label = match (field.is_list(), field.field_descriptor_proto().proto3_optional()) {
            (true, _) => "repeated ",
            (_, true) => "optional ",
            _ => "",
        };
        format!("| `{name}` | {label}{value} | {} |\n", comment(&field.parent_file(), field.path(), field.full_name()))
    }
}

/// Adds the message and those nested in its fields, each once, unless they are Kubernetes'.
fn collect(message: MessageDescriptor, found: &mut Vec<MessageDescriptor>) {
    if message.package_name() == PACKAGE && !message.is_map_entry() && !found.contains(&message) {
        found.push(message.clone());
        for nested in message.fields().filter_map(|field| field.kind().as_message().cloned()) {
            collect(nested, found);
        }
    }
}

fn call(method: &MethodDescriptor) -> &'static str {
    match (method.is_client_streaming(), method.is_server_streaming()) {
        (false, false) => "unary",
        (false, true) => "server stream",
        (true, false) => "client stream",
        (true, true) => "bidirectional stream",
    }
}

fn source_link(service: &ServiceDescriptor) -> String {
    format!("[`{}`](../../proto/{})", service.name(), service.parent_file().name())
}

fn about(service: &ServiceDescriptor) -> String {
    comment(&service.parent_file(), service.path(), service.full_name())
}

/// The comment above a definition, as one line that fits a table cell. Everything on the page must have one.
pub(super) fn comment(file: &FileDescriptor, path: &[i32], name: &str) -> String {
    let mut locations = file.file_descriptor_proto().source_code_info.iter().flat_map(|info| &info.location);
    let text = locations.find(|location| location.path == path).map_or("", |location| location.leading_comments());
    assert!(!text.trim().is_empty(), "{name} needs a comment in proto/{}", file.name());
    text.split_whitespace().collect::<Vec<_>>().join(" ").replace('|', "\\|")
}
