//! Converts volumes, as a move within this node: a plain directory goes into the pool, and a pooled volume into
//! a plain directory.

use std::path::PathBuf;

use swarm_runtime::Runtime;
use swarm_storage::transfer::{Baseline, Folder, Mirror, Usage, Writers};
use swarm_storage::volumes::{NewVolume, StagingDir};
use swarm_types::object::volume_operation::PhaseResult;
use swarm_types::{OperationId, Volume};

use super::job::{Job, copy_name, is_published, new_mark};
use super::moves::{Copied, Copier, Copiers, run_phases};
use crate::volumes::CopyFailure;

pub(super) async fn convert(job: &Job) -> Result<PhaseResult, CopyFailure> {
    job.node.task_mounters(job.names()).await?;
    let sources = job.sources().await?;
    for source in &sources {
        job.runtime().storage().mount_log(source).await?;
    }
    let folders: Vec<_> = sources.iter().map(|it| it.mountpoint.clone()).collect();
    let usages = job.measure(&folders).await?;
    let staging = &job.staging_dir().await?;
    let operation = job.spec.id;
    let mut needed = Usage::default();
    let mut copiers = Copiers::new();
    for ((volume, source), usage) in job.spec.volumes.iter().zip(sources).zip(usages) {
        if is_published(job.runtime(), volume, operation).await? {
            continue;
        }
        let name = copy_name(volume).to_owned();
        let copy = NewVolume { name, labels: source.labels.clone(), ..NewVolume::default() };
        let folder = if source.is_pooled {
            staging.stage(copy).await?
        } else {
            staging.stage_in_pool(copy, 0).await?
        };
        let present = swarm_storage::transfer::usage(&folder).await?;
        // Nothing is copied before all volumes are known to fit.
        needed.bytes += usage.bytes.saturating_sub(present.bytes);
        needed.files += usage.files.saturating_sub(present.files);
        if source.is_pooled {
            swarm_storage::transfer::check_space(&folder, needed)?;
        } else {
            job.runtime().storage().reserve_in_pool(needed.bytes).await?;
        }
        let mirror = Mirror::new(
            source.mountpoint.clone(),
            Box::new(Folder(folder.clone())),
            // The folder itself counts as one file.
            if present.files > 1 { Baseline::Unknown } else { Baseline::Empty },
            volume.policy().rate_limit,
            job.copied.clone(),
        );
        let runtime = job.runtime();
        let conversion = Conversion { runtime, source, mirror, folder, staging, volume, operation };
        copiers.push(Box::new(conversion));
    }
    run_phases(job, copiers).await
}

struct Conversion<'j> {
    runtime: &'j Runtime,
    source: swarm_storage::volumes::Volume,
    mirror: Mirror,
    /// The files of the new copy.
    folder: PathBuf,
    staging: &'j StagingDir,
    volume: &'j Volume,
    operation: OperationId,
}

impl Copier for Conversion<'_> {
    fn precopy<'a>(&'a mut self, writers: &'a Writers) -> Copied<'a> {
        Box::pin(async move {
            self.mirror.precopy(writers).await?;
            Ok(swarm_storage::transfer::sync(&self.folder).await?)
        })
    }

    fn finish(&mut self) -> Copied<'_> {
        Box::pin(async move {
            // Without the mount, the new copy would lack a log that is outside the pool.
            self.runtime.storage().mount_log(&self.source).await?;
            self.runtime.storage().touch_log(&self.source).await?;
            self.mirror.finish(&Writers::default()).await?;
            Ok(self.runtime.storage().check_log_mount(&self.source).await?)
        })
    }

    fn publish(&mut self) -> Copied<'_> {
        Box::pin(async move {
            swarm_storage::transfer::sync(&self.folder).await?;
            let mark = new_mark(self.volume, self.operation);
            let records = self.volume.images.clone();
            Ok(self.staging.publish(copy_name(self.volume), mark, records).await?)
        })
    }
}
