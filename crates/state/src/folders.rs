//! Queries about the ties of services to their host folders.

use swarm_types::object::folder::FolderTie;
use swarm_types::{Node, ObjectId, Service};

use crate::Snapshot;
use crate::attributes::Attribute;
use crate::claims::{Claim, NameOf};
use crate::index::Tables;

impl Tables {
    pub(crate) fn folder_ties(&self, stack: &str) -> &[FolderTie] {
        let all = &self.side.folder_ties;
        let rest = &all[all.partition_point(|it| it.stack.as_str() < stack)..];
        &rest[..rest.partition_point(|it| it.stack == stack)]
    }

    pub(crate) fn tied_node(&self, tie: &FolderTie) -> Option<&Node> {
        let recorded: Option<&Node> = self.nodes.get(&tie.node).map(AsRef::as_ref);
        let holder: Option<&Node> = match self.claims.get(&Claim::name(NameOf::Node, &tie.hostname))
        {
            Some(ObjectId::Node(id)) => self.nodes.get(id).map(AsRef::as_ref),
            _ => None,
        };
        // A cloned machine has the name of an older node, which is not its successor.
        let replaces = |new: &&Node| {
            recorded.is_none_or(|old| {
                old.status.hostname_taken
                    && !old.is_up()
                    && old.meta.created_at <= new.meta.created_at
            })
        };
        holder.filter(replaces).or(recorded)
    }
}

impl Snapshot {
    /// The ties of a stack's present and former services, sorted by service.
    #[must_use]
    pub fn folder_ties(&self, stack: &str) -> &[FolderTie] {
        self.tables().folder_ties(stack)
    }

    /// The ties of all stacks.
    #[must_use]
    pub fn all_folder_ties(&self) -> &[FolderTie] {
        &self.tables().side.folder_ties
    }

    /// The node of a tie, or its successor with the same host name. `None` if the node was
    /// removed without a successor.
    #[must_use]
    pub fn tied_node(&self, tie: &FolderTie) -> Option<&Node> {
        self.tables().tied_node(tie)
    }

    /// The services of a stack whose host folders can keep them on one node.
    pub fn folder_users<'s>(&'s self, stack: &str) -> impl Iterator<Item = &'s Service> + use<'s> {
        self.tables().services_having(Attribute::FoldersIn(stack.to_owned()))
    }
}
