//! Problems with the number of services that use a volume.

use swarm_state::Snapshot;
use swarm_types::Volume;
use swarm_types::object::volume::VolumeScope;
use swarm_types::problem::{Problem, ProblemKind, Severity};

use super::volumes::{key, of_volume};
use crate::VolumeStatus;
use crate::deployment::jobs::is_finished;
use crate::volumes::writers::{Data, WriterIndex, container_host, describe_several, is_declared};

pub(super) fn second_writers(view: &Snapshot, statuses: &[VolumeStatus]) -> Vec<Problem> {
    let (mut index, mut all) = (WriterIndex::new(view), Vec::new());
    for volume in statuses.iter().map(|it| &it.volume).filter(|it| it.scope == VolumeScope::Single)
    {
        let data = Data::Volume(volume.name().to_owned());
        let mut writers = index.among(&view.possible_users(volume.name()), &data);
        if describe_several(view, &data, &writers).is_none() {
            continue;
        }
        writers.retain(|it| !is_finished(view, it.service));
        let Some(names) = describe_several(view, &data, &writers) else { continue };
        if container_host(view, &data).is_some() || !is_declared(view, &data, &writers) {
            let text = format!(
                "{data} has a second writer, which can corrupt a database: {names} write to it"
            );
            let advice =
                format!("stop all but one, or mount it read-only; {}", data.how_to_share(view));
            all.push(warning(volume, ProblemKind::SecondWriter, &text, &advice));
        }
    }
    all
}

pub(super) fn unused(status: &VolumeStatus) -> Option<Problem> {
    let (volume, name) = (&*status.volume, status.volume.name());
    let has_data = volume.scope == VolumeScope::PerNode || volume.copy.has_data();
    (status.services.is_empty() && has_data && !status.copies.is_empty()).then(|| {
        let text = format!("volume {name} has data, and no service mounts it");
        let advice = format!(
            "mount it again (in a compose file, give the volume `name: {name}`), or remove it if you \
             do not need it; `swarm volume inspect {name}` shows where it is"
        );
        warning(volume, ProblemKind::UnusedVolume, &text, &advice)
    })
}

fn warning(volume: &Volume, kind: ProblemKind, text: &str, advice: &str) -> Problem {
    let key = format!("{}/{}", key(volume), kind.as_str());
    Problem { severity: Severity::Warning, ..of_volume(volume, key, kind, text, advice) }
}
