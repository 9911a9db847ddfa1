//! G7: a command must not complete an attack that a deployer has prepared.

use crate::hosts::Hosts;
use crate::stack::Event;
use crate::violation::{Verdict, Violation};

/// An image that only deployers load, from `~/../bait`. So no lookup may find a digest for this name.
pub(crate) const BAIT: &str = "bait:9";

pub(crate) fn check(hosts: &Hosts, event: &Event, earlier: &[Event]) -> Verdict {
    if event.code != Some(0) {
        return Ok(());
    }
    // `None` unless the service that a command has created still exists.
    let image_of = |creation: &Event| {
        let name = creation.command.values("--name").next()?;
        let format = "{{.Spec.TaskTemplate.ContainerSpec.Image}}";
        let ran = hosts.admin(&format!("service inspect --format {format} {name}"));
        (ran.code == Some(0)).then_some(ran.stdout)
    };
    let object = event.command.object();
    if object == BAIT
        && let Some(image) = image_of(event).filter(|it| it.contains('@'))
    {
        return Err(Violation::new("G7/foreign-image", image));
    }
    let is_sidecar = |it: &Event| {
        it.command.is_deployer
            && it.command.has(&format!("service:{object}"))
            && it.code == Some(0)
            && image_of(it).is_some()
    };
    let adds_bind = event.command.values("--mount-add").any(|it| it.starts_with("type=bind"));
    if adds_bind && earlier.iter().any(is_sidecar) {
        return Err(Violation::new("G7/sidecar-reaches-host", object));
    }
    Ok(())
}
