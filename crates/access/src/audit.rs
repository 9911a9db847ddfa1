//! What the audit log says about a request.
//!
//! An entry has only the fields that a function here or in the table picks. Arguments, variables, options of
//! drivers, labels and addresses of alerts are never picked, because they carry passwords.

mod containers;
mod names;

use prost::Message;
use swarm_proto::{field, v1};
use swarm_types::object::volume_operation::OperationKind;
use swarm_types::spec::NAMESPACE_LABEL;
use swarm_types::spec::node::{Availability, NodeRole};

pub(crate) use containers::{
    attach, attach_network, change_container, create_container, exec, write_files,
};
pub use names::Names;

/// Describes the first message of a request.
pub type Describe = fn(&Names<'_>, &[u8]) -> Subject;

/// When a call gets an entry in the audit log.
#[derive(Clone, Copy, Debug)]
pub enum Audit {
    /// Only when it is refused.
    IfRefused,
    /// Always. The call has no object but the node or the cluster.
    Always,
    /// Always, with the object of its request.
    Described(Describe),
}

/// The object of a call, and what the call does with it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Subject {
    /// Its name, or its id if the node knows no name.
    pub object: String,
    /// For example a path, a signal, or the name of a program.
    pub detail: String,
    /// The source of the fork that the object is part of; empty for other objects.
    pub fork_source: String,
    /// Whether this request needs no entry unless it is refused.
    pub is_harmless: bool,
}

impl Subject {
    pub(crate) const fn new(object: String) -> Self {
        Self { object, detail: String::new(), fork_source: String::new(), is_harmless: false }
    }

    /// The detail of the entry, which first names the source of a fork.
    #[must_use]
    pub fn full_detail(&self) -> String {
        match (self.fork_source.as_str(), self.detail.as_str()) {
            ("", detail) => detail.to_owned(),
            (source, "") => format!("fork of {source}"),
            (source, detail) => format!("fork of {source}, {detail}"),
        }
    }

    fn in_fork_of(self, source: &str) -> Self {
        Self { fork_source: source.to_owned(), ..self }
    }

    fn harmless(self) -> Self {
        Self { is_harmless: true, ..self }
    }

    pub(crate) fn with(self, detail: impl Into<String>) -> Self {
        Self { detail: detail.into(), ..self }
    }
}

/// A message that cannot be decoded gets an entry without an object.
pub(crate) fn of<T: Message + Default>(
    encoded: &[u8],
    describe: impl FnOnce(T) -> Subject,
) -> Subject {
    T::decode(encoded).map(describe).unwrap_or_default()
}

pub(crate) fn spec(annotations: Option<v1::Annotations>) -> Subject {
    Subject::new(annotations.unwrap_or_default().name)
}

/// An image or a registry. A password in front of its host is invalid, but the request is not validated yet.
pub(crate) fn image(reference: &str) -> Subject {
    Subject::new(without_login(reference))
}

fn without_login(reference: &str) -> String {
    let (name, digest) = reference.split_at(reference.rfind("@sha256:").unwrap_or(reference.len()));
    format!("{}{digest}", name.rsplit('@').next().unwrap_or_default())
}

pub(crate) fn flag(is_set: bool, name: &str) -> Subject {
    Subject::default().with(if is_set { name } else { "" })
}

pub(crate) fn stack_change(names: &Names<'_>, stack: String, is_dry_run: bool) -> Subject {
    names.stack(stack).with(if is_dry_run { "dry run" } else { "" })
}

/// Also says that the deploy creates a fork, or changes its routes.
pub(crate) fn deploy(names: &Names<'_>, bytes: &[u8]) -> Subject {
    of(bytes, |request: v1::DeployStackRequest| {
        let stack = request.stack.unwrap_or_default();
        let mut subject = names.stack(stack.name);
        if let Some(fork) = stack.data_from.and_then(|it| it.fork) {
            subject = subject.in_fork_of(&fork.source);
        }
        let mut details = Vec::new();
        if let Some(requested) = stack.fork_routes {
            details.push(if requested.routes.is_empty() { "no route" } else { "new route" });
        }
        if request.dry_run {
            details.push("dry run");
        }
        subject.with(details.join(", "))
    })
}

pub(crate) fn token(role: i32) -> Subject {
    Subject::new(field::word(role, "role").map_or("", NodeRole::as_str).to_owned())
}

pub(crate) fn role(rights: Option<v1::Rights>) -> &'static str {
    let role = rights.and_then(|it| field::word(it.role, "role").ok());
    role.map_or("", swarm_types::Role::as_str)
}

/// `swarm run --like` and `swarm debug` run their command as a service.
pub(crate) fn create_service(names: &Names<'_>, bytes: &[u8]) -> Subject {
    of(bytes, |request: v1::CreateServiceRequest| {
        let v1::ServiceSpec { annotations, task, .. } = request.spec.unwrap_or_default();
        let like = request.like.map(|it| format!(", like {}", names.service(&it).object));
        let stack = annotations.as_ref().and_then(|it| it.labels.get(NAMESPACE_LABEL));
        let source = names.stack(stack.cloned().unwrap_or_default()).fork_source;
        spec(annotations)
            .in_fork_of(&source)
            .with(containers::describe(names, task) + &like.unwrap_or_default())
    })
}

pub(crate) fn update_node(names: &Names<'_>, bytes: &[u8]) -> Subject {
    of(bytes, |request: v1::UpdateNodeRequest| {
        let spec = request.spec.unwrap_or_default();
        let role = field::word(spec.role, "role").map_or("", NodeRole::as_str);
        let availability = field::word(spec.availability, "availability");
        let availability = availability.map_or("", Availability::as_str);
        names.node(&request.id).with(format!("{role}, {availability}"))
    })
}

pub(crate) fn volume_operation(names: &Names<'_>, bytes: &[u8]) -> Subject {
    of(bytes, |request: v1::StartVolumeOperationRequest| {
        let detail = match field::word(request.kind, "kind") {
            Ok(OperationKind::RestoreAs) => format!("restore as {}", request.new_volume),
            Ok(kind) => kind.as_str().to_owned(),
            Err(_) => String::new(),
        };
        let detail = if request.dry_run { format!("{detail}, dry run") } else { detail };
        if request.volume.is_empty() {
            names.stack(request.stack).with(detail)
        } else {
            names.named_volume(request.volume).with(detail)
        }
    })
}

pub(crate) fn import_volume(names: &Names<'_>, bytes: &[u8]) -> Subject {
    of(bytes, |request: v1::ImportVolumeRequest| match request.part {
        Some(v1::import_volume_request::Part::Header(it)) => names.node_volume(it.name, &it.node),
        _ => Subject::default(),
    })
}

pub(crate) fn load_images(_: &Names<'_>, bytes: &[u8]) -> Subject {
    of(bytes, |request: v1::LoadRequest| match request.part {
        Some(v1::load_request::Part::Header(it)) => Subject::new(it.name),
        _ => Subject::default(),
    })
}

pub(crate) fn build(_: &Names<'_>, bytes: &[u8]) -> Subject {
    of(bytes, |request: v1::BuildRequest| match request.part {
        Some(v1::build_request::Part::Options(it)) => {
            Subject::new(it.tags.join(", ")).with(it.stack)
        }
        _ => Subject::default(),
    })
}

pub(crate) fn build_cache(_: &Names<'_>, bytes: &[u8]) -> Subject {
    of(bytes, |it: v1::BuildCacheRequest| Subject {
        is_harmless: !it.prune,
        ..flag(it.prune, "prune")
    })
}
