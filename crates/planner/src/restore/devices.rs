//! Frees the services that only a device ties to a node that was lost before a restore.

use swarm_types::object::folder::FolderTie;
use swarm_types::{Change, ObjectId, Reason};

use crate::plan::builder::{PlanBuilder, decided_service};

/// Removes such ties once their node is declared down, so a worker that has survived keeps its services. A
/// device holds no data, and the next assignment records another node.
pub(crate) fn release_devices(builder: &mut PlanBuilder<'_>) {
    let view = builder.view;
    let Some(cluster) = view.cluster().filter(|it| it.restored.is_some()) else { return };
    for tie in view.all_folder_ties().iter().filter(|tie| tie.folders.iter().all(|it| it.is_device))
    {
        let lost =
            view.tied_node(tie).filter(|it| cluster.is_former_node(it) && view.is_down(it.id));
        let Some(node) = lost else { continue };
        let mut expect = vec![builder.unchanged(node.id)];
        if let Some(service) = view.service_by_name(&tie.service) {
            expect.extend(decided_service(service));
            // A tie has no event that would mark the service.
            builder.wake(service.id, builder.now);
        }
        let freed = Box::new(FolderTie { folders: Vec::new(), ..tie.clone() });
        let about = ObjectId::Node(node.id);
        builder.decide(Reason::NodeInvalid, about, expect, vec![Change::SetFolderTie(freed)]);
    }
}
