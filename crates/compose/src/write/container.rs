//! Writes the settings of a container.

use std::collections::BTreeMap;

use swarm_types::defaults::STOP_GRACE_PERIOD;
use swarm_types::image::ImageRef;
use swarm_types::spec::container::{ContainerSpec, HealthConfig, Isolation, Privileges, Seccomp};

use super::{own_labels, word_of};
use crate::convert::ISOLATIONS;
use crate::model::{HealthCheck, Period, Service, Ulimit};

/// `label` is the image name in the compose file that the service was deployed from.
pub(super) fn service(container: &ContainerSpec, label: Option<&String>) -> Service {
    let variables = container.env.iter().map(|entry| match entry.split_once('=') {
        Some((name, value)) => (name.to_owned(), Some(value.to_owned())),
        None => (entry.clone(), None),
    });
    let ulimits = container.ulimits.iter().map(|it| {
        let soft = it.soft;
        let hard = it.hard;
        let limit = if soft == hard { Ulimit::Single(soft) } else { Ulimit::Both { soft, hard } };
        (it.name.clone(), limit)
    });
    let isolation = &container.isolation;
    Service {
        image: image(&container.image, label),
        labels: own_labels(&container.labels),
        entrypoint: container.command.clone(),
        command: container.args.clone(),
        hostname: container.hostname.clone(),
        environment: variables.collect::<BTreeMap<_, _>>(),
        working_dir: container.dir.clone(),
        user: container.user.clone(),
        security_opt: security(&container.privileges),
        init: container.init,
        stop_signal: container.stop_signal.clone(),
        stop_grace_period: Some(container.stop_grace_period)
            .filter(|period| *period != STOP_GRACE_PERIOD)
            .map(Period),
        tty: container.tty,
        stdin_open: container.open_stdin,
        read_only: container.read_only,
        healthcheck: container.healthcheck.as_ref().map(health),
        extra_hosts: container.hosts.iter().flat_map(|line| hosts(line)).collect(),
        dns: container.dns.nameservers.clone(),
        dns_search: container.dns.search.clone(),
        isolation: match isolation {
            Isolation::Default => String::new(),
            other => word_of(other, &ISOLATIONS),
        },
        sysctls: container.sysctls.clone(),
        cap_add: container.capability_add.clone(),
        cap_drop: container.capability_drop.clone(),
        ulimits: ulimits.collect(),
        oom_score_adj: container.oom_score_adj,
        ..Service::default()
    }
}

/// The image as the original compose file spelled it, if that name equals `running`. Otherwise
/// `running`.
fn image(running: &str, label: Option<&String>) -> String {
    let is_same = |label: &&String| {
        let running = running.parse::<ImageRef>();
        let label = label.parse::<ImageRef>();
        running.is_ok() && running == label
    };
    label.filter(is_same).map_or(running, String::as_str).to_owned()
}

fn security(privileges: &Privileges) -> Vec<String> {
    let profile = &privileges.apparmor_profile;
    let options = [
        privileges.no_new_privileges.then(|| "no-new-privileges".to_owned()),
        (privileges.seccomp == Some(Seccomp::Unconfined)).then(|| "seccomp=unconfined".to_owned()),
        (!profile.is_empty()).then(|| format!("apparmor={profile}")),
    ];
    options.into_iter().flatten().collect()
}

fn health(check: &HealthConfig) -> HealthCheck {
    if check.test == ["NONE"] {
        return HealthCheck { disable: true, ..HealthCheck::default() };
    }
    let period = |it: std::time::Duration| if it.is_zero() { None } else { Some(Period(it)) };
    HealthCheck {
        test: check.test.clone(),
        timeout: period(check.timeout),
        interval: period(check.interval),
        retries: Some(check.retries).filter(|it| *it > 0),
        start_period: period(check.start_period),
        start_interval: period(check.start_interval),
        disable: false,
    }
}

/// `HOST:IP` for each name in a line of `/etc/hosts`.
fn hosts(line: &str) -> impl Iterator<Item = String> {
    let mut words = line.split_whitespace();
    let address = words.next().unwrap_or_default();
    words.map(move |host| format!("{host}:{address}"))
}
