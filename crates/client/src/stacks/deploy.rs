//! Sends a stack to the managers, which deploy it as a whole, and asks them to roll one back.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{self, StreamExt, TryStreamExt};
use swarm_compose::{IMAGE_LABEL, Stack};
use swarm_proto::{DecodeError, v1};
use swarm_types::object::deployment::{DataEffect, DeploymentView, PlannedObject};
use swarm_types::spec::service::ServiceSpec;
use swarm_types::spec::stack::{DeployOptions, StackServiceSpec, StackSpec};
use swarm_types::spec::task::TaskRuntime;
use swarm_types::{IdSource, Sensitive};

use crate::retry::call;
use crate::services::request_id;
use crate::{Client, ClientError, ResolveImage};

/// Maximum number of parallel requests to registries.
const MAX_CONCURRENT_LOOKUPS: usize = 16;

/// How the images of a stack are looked up.
#[derive(Clone, Debug, Default)]
pub struct ImageLookup {
    /// When to look up their digests.
    pub resolve: ResolveImage,
    /// Logins for registries, by the image name in the files. The format is that of
    /// [`Client::pull_image`].
    pub logins: BTreeMap<String, Sensitive>,
    /// Stores the logins with the services, so that each node can pull the images.
    pub with_registry_auth: bool,
}

/// The managers' answer to a deploy or a rollback.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DeployOutcome {
    /// The new deployment. `None` for a dry run, and for an unchanged stack.
    pub deployment: Option<DeploymentView>,
    /// Networks, secrets and configs that change, and then all services.
    pub objects: Vec<PlannedObject>,
    /// What the request does to volumes and host folders.
    pub data_effects: Vec<DataEffect>,
    /// For the user, one sentence each.
    pub warnings: Vec<String>,
    /// After a dry run: a message about a running migration or rollout that would block the write.
    pub blocked_by: Option<String>,
    /// The revision to which a rollback returns; 0 for a state that no deployment recorded.
    pub target_revision: u64,
    /// After a dry run: the revision that the write would record; 0 if it needs none.
    pub planned_revision: u64,
    /// For [`WriteMode::IfVersion`].
    pub stack_version: u64,
}

/// Whether the deploy or the rollback of a stack is written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WriteMode {
    /// It is written.
    Write,
    /// It is only planned and checked.
    DryRun,
    /// It is written if the stack still has the [`DeployOutcome::stack_version`] of a dry run.
    IfVersion(u64),
}

impl WriteMode {
    pub(super) const fn stack_version(self) -> Option<u64> {
        match self {
            Self::IfVersion(version) => Some(version),
            Self::Write | Self::DryRun => None,
        }
    }
}

impl Client {
    /// The request for a stack, with the digests of its images. Also returns warnings for the user.
    ///
    /// # Errors
    ///
    /// A registry lacks an image, or the cluster does not answer.
    pub fn prepare_stack<'a>(
        &'a self,
        stack: Stack,
        images: &'a ImageLookup,
    ) -> BoxFuture<'a, Result<(StackSpec, Vec<String>), ClientError>> {
        Box::pin(async move {
            let mut spec = stack.into_spec(&mut IdSource::system());
            let compares_tags = spec.services.iter().any(|it| it.tag_lookup.is_some());
            let may_keep = compares_tags || images.resolve != ResolveImage::Always;
            let rows = if may_keep { self.stack_services(&spec.name).await? } else { Vec::new() };
            let stored = Vec::from_iter(rows.iter().map(|row| &row.service.spec));
            let known =
                if compares_tags { self.known_images(&spec, &stored).await? } else { Vec::new() };
            let mut lookups = Vec::new();
            for service in &mut spec.services {
                let name = &service.spec.annotations.name;
                let own = stored.iter().copied().find(|it| it.annotations.name == *name);
                lookups.push(self.pin(service, own, &known, images));
            }
            // An unresponsive registry costs 3 s.
            let pinned: Vec<_> =
                stream::iter(lookups).buffered(MAX_CONCURRENT_LOOKUPS).try_collect().await?;
            Ok((spec, pinned.into_iter().flatten().collect()))
        })
    }

    /// Deploys a stack in one write, or only checks it. The managers drive the
    /// deployment from then on: see [`Self::follow_deployment`].
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] names the first object that the managers refuse. Then none was written.
    pub fn deploy_stack<'a>(
        &'a self,
        stack: &'a StackSpec,
        options: &'a DeployOptions,
        mode: WriteMode,
    ) -> BoxFuture<'a, Result<DeployOutcome, ClientError>> {
        self.send_stack(stack, options, mode, None)
    }

    /// As [`Self::deploy_stack`], after the user has seen the dry run `plan`. The managers may know more by
    /// now, for example about an image that they could not read.
    ///
    /// # Errors
    ///
    /// Also [`ClientError::Refused`] with the code `OutOfSequence`, if the write has a loss that `plan` lacks.
    pub fn deploy_planned_stack<'a>(
        &'a self,
        stack: &'a StackSpec,
        options: &'a DeployOptions,
        mode: WriteMode,
        plan: &DeployOutcome,
    ) -> BoxFuture<'a, Result<DeployOutcome, ClientError>> {
        let losses = plan.data_effects.iter().filter(|it| it.is_loss());
        let reviewed = v1::ReviewedEffects { effects: losses.map(Into::into).collect() };
        self.send_stack(stack, options, mode, Some(reviewed))
    }

    fn send_stack<'a>(
        &'a self,
        stack: &'a StackSpec,
        options: &'a DeployOptions,
        mode: WriteMode,
        reviewed: Option<v1::ReviewedEffects>,
    ) -> BoxFuture<'a, Result<DeployOutcome, ClientError>> {
        Box::pin(async move {
            let request = v1::DeployStackRequest {
                reviewed,
                request_id: request_id(),
                stack: Some(stack.into()),
                options: Some(options.into()),
                dry_run: mode == WriteMode::DryRun,
                stack_version: mode.stack_version(),
                allow_port_conflict: self.allow_port_conflict,
                allow_downgrade: self.allow_downgrade,
            };
            outcome(call!(self.control().deploy_stack(request), mode.into())?)
                .map_err(|it| self.unreadable(it))
        })
    }

    /// Returns a stack to a revision; without one, to the state before its last release. A repeat joins the
    /// running rollback.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if there is no such revision, or the cluster refuses its specs.
    pub fn rollback_stack<'a>(
        &'a self,
        stack: &'a str,
        revision: Option<u64>,
        progress_deadline: Duration,
        mode: WriteMode,
    ) -> BoxFuture<'a, Result<DeployOutcome, ClientError>> {
        Box::pin(async move {
            let request = v1::RollbackStackRequest {
                request_id: request_id(),
                stack: stack.to_owned(),
                revision: revision.unwrap_or_default(),
                progress_deadline_ns: progress_deadline.as_nanos().try_into().unwrap_or(u64::MAX),
                dry_run: mode == WriteMode::DryRun,
                stack_version: mode.stack_version(),
                allow_port_conflict: self.allow_port_conflict,
                allow_downgrade: self.allow_downgrade,
            };
            outcome(call!(self.control().rollback_stack(request), mode.into())?)
                .map_err(|it| self.unreadable(it))
        })
    }

    fn pin<'a>(
        &'a self,
        service: &'a mut StackServiceSpec,
        stored: Option<&'a ServiceSpec>,
        known: &'a [String],
        images: &'a ImageLookup,
    ) -> BoxFuture<'a, Result<Option<String>, ClientError>> {
        Box::pin(async move {
            let spec = &mut service.spec;
            let image = spec.annotations.labels.get(IMAGE_LABEL);
            let login = image.and_then(|it| images.logins.get(it)).cloned().unwrap_or_default();
            if let TaskRuntime::Container(container) = &mut spec.task.runtime
                && images.with_registry_auth
            {
                container.pull.registry_auth = login.clone();
            }
            if service.keeps_image {
                return Ok(None);
            }
            if service.tag_lookup.is_some() {
                return self.look_up_tag(service, known, &login).await;
            }
            self.pin_image(spec, stored, images.resolve, &login).await
        })
    }
}

fn outcome(answer: v1::DeployStackResponse) -> Result<DeployOutcome, DecodeError> {
    Ok(DeployOutcome {
        planned_revision: answer.planned_revision,
        deployment: answer.deployment.map(DeploymentView::try_from).transpose()?,
        objects: answer
            .objects
            .into_iter()
            .map(TryInto::try_into)
            .collect::<Result<_, DecodeError>>()?,
        data_effects: answer
            .data_effects
            .into_iter()
            .map(TryInto::try_into)
            .collect::<Result<_, DecodeError>>()?,
        warnings: answer.warnings,
        blocked_by: Some(answer.blocked_by).filter(|migration| !migration.is_empty()),
        target_revision: answer.target_revision,
        stack_version: answer.stack_version,
    })
}
