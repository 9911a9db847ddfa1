//! A user who restores the whole stack from its history, and undoes that.

use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;

use swarm_access::Caller;
use swarm_planner::{
    AdmissionContext, ConflictPolicy, ImageReadings, ReplacedBinds, StackRestoreRequest,
    admit_restore,
};
use swarm_state::Snapshot;
use swarm_types::fault::{JobFault, OperationFault};
use swarm_types::history::{RestoreSource, SourceKind, StackRevision};
use swarm_types::object::node::NodeState;
use swarm_types::object::volume_restore::StackRestore;
use swarm_types::timeline::Position;
use swarm_types::{ClusterTime, OperationId, Principal, Volume};

use super::Writes;
use crate::Fleet;

/// The states to which the user can go back.
#[derive(Default)]
pub(super) struct Moments {
    marked: Option<Moment>,
    replaced: Option<Moment>,
    /// The writes that were acknowledged when a restore replaced a volume, by its id and the volume's name.
    set_aside: BTreeMap<[String; 2], Writes>,
    /// The position of each marked and each replaced state, by the same key.
    positions: BTreeMap<[String; 2], Position>,
}

#[derive(Clone)]
struct Moment {
    stack: StackRestore,
    sources: Vec<RestoreSource>,
}

impl Moment {
    fn of(view: &Snapshot, stack: &str, now: ClusterTime, sources: Vec<RestoreSource>) -> Self {
        let newest = view.deployments_of(stack).last();
        let stack = StackRestore {
            revision: newest.map(|it| StackRevision { deployment: it.id, number: it.revision }),
            taken_at: Some(now.latest_wall()),
            progress_deadline: Duration::from_secs(60),
            name: stack.to_owned(),
            is_before_release: false,
            principal: Principal::LocalAdmin,
            caller: String::new(),
            stopped: Vec::new(),
        };
        Self { stack, sources }
    }
}

fn source(volume: &Volume, id: OperationId) -> RestoreSource {
    RestoreSource {
        taken_at: None,
        volume: volume.name().to_owned(),
        kind: SourceKind::Local,
        id: id.to_string(),
        node: volume.node,
    }
}

fn key(source: &RestoreSource) -> [String; 2] {
    [source.id.clone(), source.volume.clone()]
}

impl Moments {
    /// Follows the switch of a volume. In a stack's restore, all volumes switch at once, and no task runs.
    pub(super) fn note_switch(
        &mut self,
        before: &Snapshot,
        after: &Snapshot,
        old: &Volume,
        writes: Writes,
    ) {
        let Some(restore) = old.stack_restore() else { return };
        let id = old.operation().unwrap().id;
        let mut sources = Vec::new();
        for volume in before.volumes().filter(|it| it.stack_restore().is_some()) {
            assert_ne!(after.volume(&volume.id).unwrap().generation, volume.generation);
            sources.push(source(volume, id));
        }
        for task in before.services().flat_map(|it| before.tasks_of_service(&it.id)) {
            let node = task.node.and_then(|it| before.node(&it));
            let is_reachable = node.is_some_and(|it| it.status.state == NodeState::Ready);
            assert!(!(is_reachable && task.may_run()), "{task:?} runs during the switch");
        }
        let key = key(&source(old, id));
        self.positions.insert(key.clone(), Position::end_of(old.id, old.generation));
        self.set_aside.insert(key, writes);
        self.replaced = Some(Moment::of(before, &restore.name, after.at(), sources));
    }
}

impl Fleet {
    /// The nodes add their current copies to their history, and the user notes the time.
    pub(crate) fn mark_moment(&mut self, stack: &str) {
        let view = self.cluster.view();
        let id = self.cluster.ids.draw();
        let sources = view.volumes().filter_map(|volume| {
            let agent = self.agents.iter().position(|it| Some(it.node) == volume.node)?;
            let disk = &mut self.agents[agent].disk;
            let writes = disk.accepted(volume.name(), &volume.required_copy()?)?.writes.clone();
            let source = source(volume, id);
            disk.history.insert(key(&source), writes);
            let position = volume.position_at(self.ledger.clock(agent));
            self.ledger.moments.positions.insert(key(&source), position);
            Some(source)
        });
        let sources = sources.collect();
        self.ledger.moments.marked = Some(Moment::of(&view, stack, self.cluster.now, sources));
    }

    /// Goes back to the marked time, or with `undo` to the state that the last restore has replaced.
    pub(crate) fn restore_stack(&mut self, verb: &str) -> Result<(), Box<dyn Error>> {
        let moments = &self.ledger.moments;
        let moment = if verb == "undo" { &moments.replaced } else { &moments.marked };
        let Moment { stack, sources } = moment.clone().ok_or("no such state")?;
        let force = self.dice.roll(2) == 0;
        let request = StackRestoreRequest { id: self.cluster.ids.draw(), stack, sources, force };
        let cx = AdmissionContext {
            view: &self.cluster.view(),
            caller: &Caller::local_admin(),
            policy: &ConflictPolicy::default(),
            images: &ImageReadings::new(),
            binds: &ReplacedBinds::new(),
            now: self.cluster.now,
        };
        let plan = admit_restore(cx, request, &mut self.cluster.ids)?;
        self.ask_for(Ok(plan.start));
        Ok(())
    }

    /// The content and the position of a restore's source. An undo finds every write that its restore has set aside.
    pub(super) fn read_source(
        &mut self,
        agent: usize,
        volume: &Volume,
    ) -> Result<(Writes, Option<Position>), OperationFault> {
        let restore = volume.operation().unwrap().restore.as_ref().unwrap();
        let source = &restore.source;
        if source.kind == SourceKind::Backup {
            self.ledger.repository.rehearse_restore(&self.cluster.view());
            return Ok(self.ledger.repository.read(&source.id));
        }
        let disk = &self.agents[agent].disk;
        let old = disk.copies.values().find(|it| Some(it.mark.id) == restore.old_copy);
        let found = old.map(|it| &it.writes).or_else(|| disk.history.get(&key(source)));
        if let Some(writes) = self.ledger.moments.set_aside.get(&key(source)) {
            let is_kept = found.map_or(disk.was_wiped, |it| it.starts_with(writes));
            assert!(is_kept, "the state that {source:?} names has lost writes: {volume:?}");
        }
        let position = self.ledger.moments.positions.get(&key(source)).copied();
        let [snapshot, volume] = key(source);
        Ok((found.cloned().ok_or(JobFault::NoSnapshot { snapshot, volume })?, position))
    }
}
