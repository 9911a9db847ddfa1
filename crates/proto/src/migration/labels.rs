//! The settings in labels were once parsed at each use. Now they are fields that admission fills in.

use prost::Message;
use swarm_types::Template;
use swarm_types::labels::{self, Kind, LabelFields};
use swarm_types::spec::Annotations;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::spec::task::TaskSpec;

use super::fields::Fields;
use crate::v1;
use crate::version::PRESENT;

/// Fills in the fields of a message whose labels have set none. Its parts must have today's format.
pub(super) fn derive(name: &str, fields: &mut Fields<'_>) {
    let kind = match name {
        "ServiceSpec" => return edit::<v1::ServiceSpec, _>(fields, service),
        "Template" => return edit::<v1::Template, _>(fields, template),
        "ClusterSpec" => Kind::Cluster,
        "ConfigSpec" | "RenameConfig" | "RenameSecret" | "SecretSpec" => Kind::Payload,
        "NetworkSpec" => Kind::Network,
        "NodeSpec" => Kind::Node,
        "SetVolumeLabels" | "Volume" => Kind::Volume,
        _ => return,
    };
    for field in &mut fields.0 {
        if PRESENT.inner(name, field.number) == Some("Annotations")
            && let Some(v1::Annotations { name, labels, fields: None }) = field.parse()
        {
            field.value =
                v1::Annotations::from(&Annotations::of(kind, name, labels)).encode_to_vec().into();
        }
    }
}

/// Replaces the fields if `change` changes their message.
fn edit<M, T>(fields: &mut Fields<'_>, change: fn(&mut T))
where
    M: Message + Default + for<'a> From<&'a T>,
    T: TryFrom<M> + Clone + PartialEq,
{
    let bytes = fields.encode();
    // The decoder must still see fields that this version doesn't know.
    let stored = M::decode(&bytes[..]).ok().filter(|it| it.encoded_len() == bytes.len());
    let Some(stored) = stored.and_then(|it| T::try_from(it).ok()) else { return };
    let mut new = stored.clone();
    change(&mut new);
    if new != stored {
        *fields = Fields::of(&M::from(&new).encode_to_vec()).unwrap_or_default().into_owned();
    }
}

fn service(spec: &mut ServiceSpec) {
    if has_no_fields(&spec.annotations, &spec.task) {
        labels::derive(spec);
        // Volume labels on a service had no effect, and managers of 0.9.0 must agree on the state.
        spec.annotations.fields.policy = Default::default();
    }
}

/// A template must stay equal to the spec of its service, or its tasks would be replaced.
fn template(template: &mut Template) {
    if template.service.is_some() {
        let annotations = template.service_annotations.clone();
        let mut spec =
            ServiceSpec { annotations, task: template.spec.clone(), ..Default::default() };
        service(&mut spec);
        template.service_annotations = spec.annotations;
        template.spec = spec.task;
    }
}

fn has_no_fields(annotations: &Annotations, task: &TaskSpec) -> bool {
    let mounts = task.container().into_iter().flat_map(|container| &container.mounts);
    let volumes = mounts.filter_map(|mount| Some(&mount.volume.as_ref()?.fields));
    volumes.chain([&annotations.fields]).all(|fields| **fields == LabelFields::default())
}
