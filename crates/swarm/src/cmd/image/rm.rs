//! `swarm image rm [-f] IMAGE...`
//!
//! Prints every removed name and image, as Docker does. An image that cannot be removed does not
//! stop the others; the command then fails at the end.

use swarm_client::{Client, ImageRemoval, RemovedImage};

use crate::output::Printer;
use crate::view::short_name;

#[derive(clap::Args, Debug)]
pub(crate) struct Rm {
    /// Also remove images that containers use or that have several names; ignore missing images
    #[arg(long, short)]
    force: bool,
    /// Names of images, or starts of their ids
    #[arg(required = true, value_name = "IMAGE")]
    images: Vec<String>,
}

pub(crate) async fn run(args: Rm, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let removal = if args.force { ImageRemoval::Forced } else { ImageRemoval::Careful };
    let mut failed = Vec::new();
    for image in &args.images {
        match client.remove_image(image, removal).await {
            Ok(removed) => print_removed(&removed, out)?,
            Err(why) if args.force && why.is_missing() => out.warn(why),
            Err(why) => failed.push(why),
        }
    }
    crate::cmd::all_done(&failed)
}

pub(super) fn print_removed(removed: &RemovedImage, out: &mut Printer) -> std::io::Result<()> {
    for name in &removed.untagged {
        out.line(format_args!("Untagged: {}", short_name(name)))?;
    }
    for digest in &removed.deleted {
        out.line(format_args!("Deleted: {digest}"))?;
    }
    Ok(())
}
