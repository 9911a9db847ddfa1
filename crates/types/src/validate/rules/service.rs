//! Rules about a service as a whole: name, mode, updates, ports.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use super::Rule;
use super::form::{bad_dns_name, bad_label, quote_value, too_long, twice};
use crate::rehearsal::CHECK_LABEL;
use crate::schedule::{SCHEDULE_LABEL, TIMEOUT_LABEL};
use crate::spec::service::{
    Dependency, EndpointMode, FailureAction, PortConfig, PublishMode, ServiceMode, ServiceSpec,
    UpdateConfig,
};
use crate::text::format_duration;
use crate::{Role, container_api};

pub(super) const RULES: &[Rule<ServiceSpec>] = &[
    Rule {
        id: "service-name",
        field: "Name",
        says: "invalid name: must be valid as a DNS name component, at most 63 characters",
        found: |spec| bad_dns_name(&spec.annotations),
        breaks: |spec| spec.annotations.name = "a.b".to_owned(),
    },
    Rule {
        id: "service-label",
        field: "Labels",
        says: "a label needs a key without leading or trailing whitespace",
        found: |spec| bad_label(&spec.annotations.labels),
        breaks: |spec| drop(spec.annotations.labels.insert(String::new(), String::new())),
    },
    Rule {
        id: "api-deploy-stack",
        field: "Labels",
        says: "label swarm.api=deploy needs a stack to deploy to: use it in a stack file, or use \
               swarm.api=read",
        found: |spec| {
            let is_deployer = spec.task.container()?.api_role == Some(Role::Deployer);
            (is_deployer && spec.annotations.stack().is_empty()).then(|| quote_value("deploy"))
        },
        breaks: |spec| {
            spec.annotations.labels.insert(container_api::LABEL.to_owned(), "deploy".to_owned());
        },
    },
    Rule {
        id: "schedule-mode",
        field: "Mode",
        says: "a service with a schedule must have the mode replicated-job or global-job",
        found: |spec| {
            if spec.mode.is_job() {
                return None;
            }
            let schedule = spec.annotations.fields.schedule.as_ref();
            schedule.map(|schedule| quote_value(&schedule.line))
        },
        breaks: |spec| {
            let label = (SCHEDULE_LABEL.to_owned(), "0 3 * * *".to_owned());
            spec.annotations.labels.extend([label]);
        },
    },
    Rule {
        id: "job-timeout-mode",
        field: "Mode",
        says: "a service with a job timeout must have the mode replicated-job or global-job",
        found: |spec| {
            if spec.mode.is_job() {
                return None;
            }
            spec.job_timeout().map(format_duration)
        },
        breaks: |spec| {
            spec.annotations.labels.insert(TIMEOUT_LABEL.to_owned(), "30m".to_owned());
        },
    },
    Rule {
        id: "check-mode",
        field: "Mode",
        says: "a rehearsal's check must have the mode replicated-job, and no schedule",
        found: |spec| {
            let fields = &spec.annotations.fields;
            let fits =
                matches!(spec.mode, ServiceMode::ReplicatedJob { .. }) && fields.schedule.is_none();
            (fields.is_rehearsal_check && !fits).then(|| spec.mode.as_str().to_owned())
        },
        breaks: |spec| {
            spec.annotations.labels.insert(CHECK_LABEL.to_owned(), "true".to_owned());
        },
    },
    Rule {
        id: "job-update-config",
        field: "UpdateConfig",
        says: "a job must not carry an UpdateConfig or a RollbackConfig",
        found: |spec| {
            let carries = spec.update.is_some() || spec.rollback.is_some();
            (spec.mode.is_job() && carries).then(|| "one".to_owned())
        },
        breaks: |spec| {
            spec.mode = ServiceMode::GlobalJob;
            spec.update = Some(UpdateConfig::default());
        },
    },
    Rule {
        id: "update-ratio",
        field: "UpdateConfig.MaxFailureRatio",
        says: "update max failure ratio must be between 0 and 1",
        found: |spec| bad_ratio(spec.update.as_ref()),
        breaks: |spec| spec.update = Some(all_and_one()),
    },
    Rule {
        id: "update-duration",
        field: "UpdateConfig",
        says: "delay and monitor must not exceed 292 years",
        found: |spec| bad_duration(spec.update.as_ref()),
        breaks: |spec| spec.update = Some(endless()),
    },
    Rule {
        id: "rollback-ratio",
        field: "RollbackConfig.MaxFailureRatio",
        says: "rollback max failure ratio must be between 0 and 1",
        found: |spec| bad_ratio(spec.rollback.as_ref()),
        breaks: |spec| spec.rollback = Some(all_and_one()),
    },
    Rule {
        id: "rollback-duration",
        field: "RollbackConfig",
        says: "delay and monitor must not exceed 292 years",
        found: |spec| bad_duration(spec.rollback.as_ref()),
        breaks: |spec| spec.rollback = Some(endless()),
    },
    Rule {
        id: "rollback-action",
        field: "RollbackConfig.FailureAction",
        says: "a failed rollback can only pause or continue",
        found: |spec| {
            let action = spec.rollback.as_ref()?.failure_action;
            (action == FailureAction::Rollback).then(|| "rollback".to_owned())
        },
        breaks: |spec| {
            let failure_action = FailureAction::Rollback;
            spec.rollback = Some(UpdateConfig { failure_action, ..UpdateConfig::default() });
        },
    },
    Rule {
        id: "dependency",
        field: "DependsOn",
        says: "a dependency must be the name of another service",
        found: |spec| {
            let own = &spec.annotations.name;
            let is_bad = |name: &&String| name.is_empty() || name.eq_ignore_ascii_case(own);
            spec.depends_on.iter().map(|it| &it.service).find(is_bad).map(|name| quote_value(name))
        },
        breaks: |spec| spec.depends_on = vec![Dependency::default()],
    },
    Rule {
        id: "port-target",
        field: "EndpointSpec.Ports",
        says: "the target port must be between 1 and 65535",
        found: |spec| {
            spec.endpoint.ports.iter().any(|port| port.target == 0).then(|| "0".to_owned())
        },
        breaks: |spec| spec.endpoint.ports = vec![PortConfig::default()],
    },
    Rule {
        id: "port-twice",
        field: "EndpointSpec.Ports",
        says: "duplicate published ports provided: a port and protocol can be published only once",
        found: |spec| {
            // Port 0 is chosen by the cluster and collides with nothing.
            let fixed = spec.endpoint.ports.iter().filter(|port| port.published != 0);
            twice(fixed.map(|port| (port.published, port.protocol)))
                .map(|(port, protocol)| format!("{port}/{}", protocol.as_str()))
        },
        breaks: |spec| {
            let first = PortConfig { target: 80, published: 8080, ..PortConfig::default() };
            let second = PortConfig { target: 81, mode: PublishMode::Host, ..first.clone() };
            spec.endpoint.ports = vec![first, second];
        },
    },
    Rule {
        id: "port-host-ip",
        field: "EndpointSpec.Ports",
        says: "only a port in host mode can have an address, and it must not be ::1",
        found: |spec| {
            let fits = |port: &PortConfig, ip: &IpAddr| {
                port.mode == PublishMode::Host && (ip.is_ipv4() || !ip.is_loopback())
            };
            let bad = |port: &PortConfig| port.host_ip.filter(|ip| !fits(port, ip));
            spec.endpoint.ports.iter().find_map(bad).map(|ip| ip.to_string())
        },
        breaks: |spec| {
            let host_ip = Some(Ipv4Addr::LOCALHOST.into());
            spec.endpoint.ports = vec![PortConfig { target: 80, host_ip, ..PortConfig::default() }];
        },
    },
    Rule {
        id: "port-ingress-dnsrr",
        field: "EndpointSpec.Mode",
        says: "a port published in ingress mode can't be used with dnsrr mode",
        found: |spec| {
            let mut ports = spec.endpoint.ports.iter();
            let port = ports.find(|port| port.mode == PublishMode::Ingress)?;
            (spec.endpoint.mode == EndpointMode::DnsRr).then(|| format!("port {}", port.published))
        },
        breaks: |spec| {
            spec.endpoint.mode = EndpointMode::DnsRr;
            spec.endpoint.ports = vec![PortConfig { target: 80, ..PortConfig::default() }];
        },
    },
];

const MAX_FAILURE_RATIO_MILLIONTHS: u32 = 1_000_000;

fn bad_ratio(config: Option<&UpdateConfig>) -> Option<String> {
    let ratio = config?.max_failure_millionths;
    (ratio > MAX_FAILURE_RATIO_MILLIONTHS).then(|| format!("{ratio} millionths"))
}

fn bad_duration(config: Option<&UpdateConfig>) -> Option<String> {
    config.and_then(|config| too_long(&[config.delay, config.monitor]))
}

fn all_and_one() -> UpdateConfig {
    UpdateConfig {
        max_failure_millionths: MAX_FAILURE_RATIO_MILLIONTHS + 1,
        ..UpdateConfig::default()
    }
}

fn endless() -> UpdateConfig {
    UpdateConfig { monitor: Duration::MAX, ..UpdateConfig::default() }
}
