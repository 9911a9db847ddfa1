//! `swarm image prune [-a] [-f] [--filter KEY=VALUE]`
//!
//! Without `--all` it removes what Docker calls dangling: images without a tag, such as earlier
//! builds that services ran. The node decides which images are still needed.

use swarm_client::{Client, ImageRemoval};
use swarm_types::Timestamp;
use swarm_types::text::decimal_size;

use super::rm;
use crate::cmd::prune::{confirmed, outrun};
use crate::output::Printer;
use crate::view::filter::{FilterArgs, parse};

#[derive(clap::Args, Debug)]
pub(crate) struct Prune {
    /// Also remove images with a tag, and those of stopped tasks and of revisions before the rollback target
    #[arg(long, short)]
    all: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    force: bool,
    /// Remove only what matches KEY=VALUE; may be repeated
    // -f is short for --force here.
    #[arg(long = "filter", value_name = "KEY=VALUE", value_parser = parse)]
    filters: Vec<(String, String)>,
}

pub(crate) async fn run(args: Prune, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let filters = FilterArgs::new(args.filters).of(&["label", "label!", "until"])?;
    let until = filters.until(Timestamp::now())?;
    if !args.force {
        let which = if args.all {
            "all images that no container and no service needs, also those of old revisions"
        } else {
            "all dangling images"
        };
        confirmed(which, "image", out)?;
    }
    let present = client.images_with_containers().await?;
    let mut images = present.clone();
    images.retain(|it| {
        (args.all || it.containers == 0 && it.is_untagged(&present))
            && filters.prunes(&it.labels)
            && until.is_none_or(|until| it.created_at_ns.unwrap_or(0) < until.0)
    });
    let removal = if args.all { ImageRemoval::PruneAll } else { ImageRemoval::Prune };
    let mut failed = Vec::new();
    let mut has_removed = false;
    let mut freed = 0;
    for image in &images {
        match client.remove_image(&image.name, removal).await {
            Ok(removed) => {
                rm::print_removed(&removed, out)?;
                freed += removed.freed_bytes;
                has_removed = true;
            }
            Err(why) if outrun(&why) => {}
            Err(why) => failed.push(why),
        }
    }
    if !has_removed && failed.is_empty() {
        out.note(if args.all {
            "no unused images; services keep theirs, also for a rollback"
        } else {
            "no unused images without a tag; --all also removes tagged ones, and those of old revisions"
        });
    }
    out.line(format_args!("Total reclaimed space: {}", decimal_size(freed)))?;
    crate::cmd::all_done(&failed)
}
