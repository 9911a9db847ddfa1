//! Every label that is a setting. A test makes `docs/reference/labels.md` from this table.

use std::time::Duration;

use super::Kind::{
    Container, LocalVolume, Network, Node, Payload, PlainContainer, Service, Volume,
};
use super::{Kind, LabelFields};
use crate::compose_labels::{CONTAINER_NAME, ENV_TEMPLATES, is_container_name};
use crate::constraint::{Constraint, WAIVER_LABEL};
use crate::fork::{self, Fork};
use crate::object::volume::{COMPOSE_RULES, RULES_LABEL, SCOPE_LABEL, VolumeScope};
use crate::readiness::{self, ReadinessCheck};
use crate::route::requests::{self, ErrorLimit};
use crate::route::{self, ForwardAuth, OwnCertificate, Route, RouteOptions, options};
use crate::schedule::{
    OVERLAP_LABEL, Overlap, SCHEDULE_LABEL, Schedule, ScheduleSpec, TIME_ZONE_LABEL, TIMEOUT_LABEL,
};
use crate::spec::container::ContainerSpec;
use crate::text::parse_bytes;
use crate::volume_policy::{self as policy, Retention, duration};
use crate::{Role, Timestamp, archive, container_api, defaults, health, names, provenance, spec};

/// A label that is a setting.
#[derive(Debug)]
pub struct Label {
    /// Its key.
    pub key: &'static str,
    /// The objects on which it has an effect, the usual one first.
    pub kinds: &'static [Kind],
    /// The type of its value, in words that follow "must be".
    pub value: &'static str,
    /// Its field in [`LabelFields`], or after `container.` in [`ContainerSpec`].
    pub field: &'static str,
    /// Its effect, in one sentence.
    pub effect: &'static str,
    pub(super) set: fn(&mut LabelFields, &mut ContainerSpec, &str) -> Result<(), Fault>,
}

/// Why a label sets no field.
pub(super) enum Fault {
    /// The value is not of the label's type.
    Value,
    /// The same, for a value that may hold a password and must not be quoted.
    SecretValue,
    /// The same, with the reason of its parser.
    Explained(String),
    /// The label refines this other one, which has set no field.
    Needs(&'static str),
}

/// The keys in [`LABELS`] that only Swarm writes. Users see them, but need not learn them.
pub const WRITTEN_BY_SWARM: &[&str] = &[
    spec::stack::IMAGE_LABEL,
    provenance::COMMIT_LABEL,
    fork::SOURCE_LABEL,
    fork::OUTBOUND_LABEL,
    fork::EMPTY_LABEL,
    spec::VERSION_OF_LABEL,
    spec::PREDEFINED_LABEL,
    WAIVER_LABEL,
    spec::macvlan::PARENTS_LABEL,
    archive::PLACEHOLDERS_LABEL,
    RULES_LABEL,
];

/// All labels, in the order in which they are read: each after the one that it refines.
pub const LABELS: &[Label] = &[
    Label {
        key: spec::NAMESPACE_LABEL,
        kinds: &[Service, Network, Payload],
        value: "the name of a stack",
        field: "stack",
        effect: "This stack and its deployers may use the object.",
        set: |it, _, text| set(&mut it.stack, Some(text.to_owned())),
    },
    Label {
        key: spec::EXTERNAL_LABEL,
        kinds: &[Network, Payload],
        value: "true or false",
        field: "outlives_stack",
        effect: "The object is not removed with its stack.",
        set: |it, _, text| set(&mut it.outlives_stack, text.parse().ok()),
    },
    Label {
        key: spec::stack::IMAGE_LABEL,
        kinds: &[Service],
        value: "an image",
        field: "file_image",
        effect: "A deploy records the image as the compose file names it.",
        set: |it, _, text| some(&mut it.file_image, Some(text.to_owned())),
    },
    Label {
        key: provenance::COMMIT_LABEL,
        kinds: &[Service],
        value: "the id of a commit, and then +dirty unless the tree was clean",
        field: "commit",
        effect: "`swarm up` records the commit from which it has built the image.",
        set: |it, _, text| some(&mut it.commit, text.parse().ok()),
    },
    Label {
        key: fork::SOURCE_LABEL,
        kinds: &[Service, Volume, Network, Payload],
        value: "the name of a stack",
        field: "fork",
        effect: "The managers record which stack's data a fork has. Users cannot change it.",
        set: |it, _, text| {
            some(&mut it.fork, name(text).map(|source| Fork { source, allows_outbound: false }))
        },
    },
    Label {
        key: fork::OUTBOUND_LABEL,
        kinds: &[Service, Volume],
        value: "true or false",
        field: "fork.allows_outbound",
        effect: "The managers record whether a fork was created with `--allow-outbound`.",
        set: |it, _, text| {
            set(&mut need(&mut it.fork, fork::SOURCE_LABEL)?.allows_outbound, text.parse().ok())
        },
    },
    Label {
        key: fork::EMPTY_LABEL,
        kinds: &[Volume],
        value: "true or false",
        field: "starts_empty",
        effect: "The managers record that a fork's volume is no copy of the source's data.",
        set: |it, _, text| set(&mut it.starts_empty, text.parse().ok()),
    },
    Label {
        key: spec::VERSION_OF_LABEL,
        kinds: &[Payload],
        value: "a name",
        field: "version_of",
        effect: "A rotation records the name that this older version had.",
        set: |it, _, text| some(&mut it.version_of, name(text)),
    },
    Label {
        key: spec::PREDEFINED_LABEL,
        kinds: &[Network],
        value: "any text",
        field: "predefined",
        effect: "The network cannot be removed.",
        set: |it, _, _| set(&mut it.predefined, Some(true)),
    },
    Label {
        key: names::NAMES_LABEL,
        kinds: &[Service, Network, Payload],
        value: "compose",
        field: "compose_names",
        effect: "The name may have dots and up to 128 characters, as in Docker Compose.",
        set: |it, _, text| set(&mut it.compose_names, (text == "compose").then_some(true)),
    },
    Label {
        key: WAIVER_LABEL,
        kinds: &[Node],
        value: "a list of constraints",
        field: "waived_constraints",
        effect: "These constraints count as satisfied on the node; `swarm restore` sets the label.",
        set: |it, _, text| {
            let parse = |item: &str| item.parse::<Constraint>().ok().map(|it| it.to_string());
            set(&mut it.waived_constraints, text.split(',').map(parse).collect())
        },
    },
    Label {
        key: route::LABEL,
        kinds: &[Service],
        value: "a list of HOST or HOST/PATH",
        field: "routes",
        effect: "The proxy serves the service at these HTTPS addresses.",
        set: |it, _, text| set(&mut it.routes, Some(Route::parse(text).map_err(explained)?)),
    },
    Label {
        key: "swarm.https.redirect",
        kinds: &[Service],
        value: "a list of host names",
        field: "routes.redirect_to",
        effect: "The proxy redirects these names to the first host name of the service.",
        set: |it, _, text| {
            let target = it.routes.first().ok_or(Fault::Needs(route::LABEL))?.host.clone();
            Route::add_redirects(&mut it.routes, text, &target).map_err(explained)
        },
    },
    Label {
        key: route::PORT_LABEL,
        kinds: &[Service],
        value: "a number from 1 to 65535",
        field: "routes.port",
        effect: "The tasks get the requests on this port; the default is the only port of the image.",
        set: |it, _, text| {
            let port = text.parse().ok().filter(|port| *port != 0);
            routes(it)?.try_for_each(|it| some(&mut it.port, port))
        },
    },
    Label {
        key: route::SCHEME_LABEL,
        kinds: &[Service],
        value: "http or https",
        field: "routes.scheme",
        effect: "With https, the proxy connects to the tasks with TLS, and accepts any certificate.",
        set: |it, _, text| {
            routes(it)?.try_for_each(|it| some(&mut it.scheme, route::Scheme::parse(text)))
        },
    },
    Label {
        key: route::ALLOW_LABEL,
        kinds: &[Service],
        value: "a list of up to 200 addresses or ranges, such as 192.0.2.0/24",
        field: "route_options.allow",
        effect: "Clients with other addresses get 403.",
        set: |it, _, text| set(&mut route_options(it)?.allow, options::ranges(text)),
    },
    Label {
        key: route::BASIC_AUTH_LABEL,
        kinds: &[Service],
        value: "the name of a secret",
        field: "route_options.basic_auth",
        effect: "Clients must log in as a user of this htpasswd file.",
        set: |it, _, text| some_secret(&mut route_options(it)?.basic_auth, name(text)),
    },
    Label {
        key: route::FORWARD_AUTH_LABEL,
        kinds: &[Service],
        value: "SERVICE or SERVICE/PATH, without a scheme or port",
        field: "route_options.forward_auth",
        effect: "A request passes only if this service answers its headers with 2xx.",
        set: |it, _, text| {
            some_secret(&mut route_options(it)?.forward_auth, ForwardAuth::parse(text))
        },
    },
    Label {
        key: "swarm.https.forward-auth.headers",
        kinds: &[Service],
        value: "a list of header names",
        field: "route_options.forward_auth.headers",
        effect: "The tasks get these headers from the auth service, and never from the client.",
        set: |it, _, text| {
            let auth = need(&mut route_options(it)?.forward_auth, route::FORWARD_AUTH_LABEL)?;
            set(&mut auth.headers, Some(options::header_names(text).map_err(explained)?))
        },
    },
    Label {
        key: "swarm.https.headers",
        kinds: &[Service],
        value: "lines of NAME: VALUE",
        field: "route_options.headers",
        effect: "Each response gets these headers; an empty value removes the header.",
        set: |it, _, text| {
            set(&mut route_options(it)?.headers, Some(options::headers(text).map_err(explained)?))
        },
    },
    Label {
        key: "swarm.https.hsts",
        kinds: &[Service],
        value: "true or false",
        field: "route_options.headers",
        effect: "Browsers use only HTTPS for these host names, for one year.",
        set: |it, _, text| hsts(route_options(it)?, text),
    },
    Label {
        key: "swarm.https.compress",
        kinds: &[Service],
        value: "true or false",
        field: "route_options.compress",
        effect: "The proxy compresses responses for clients that accept it.",
        set: |it, _, text| set(&mut route_options(it)?.compress, text.parse().ok()),
    },
    Label {
        key: "swarm.https.sticky",
        kinds: &[Service],
        value: "true or false",
        field: "route_options.sticky",
        effect: "A cookie keeps each client with one task.",
        set: |it, _, text| set(&mut route_options(it)?.sticky, text.parse().ok()),
    },
    Label {
        key: route::RESPONSE_TIMEOUT_LABEL,
        kinds: &[Service],
        value: "a duration such as 5m, or 0s for no limit",
        field: "route_options.response_timeout",
        effect: "The proxy answers 504 if a task takes longer to begin its response; the default is 45s.",
        set: |it, _, text| {
            some(&mut route_options(it)?.response_timeout, duration(text, Duration::ZERO))
        },
    },
    Label {
        key: requests::MAX_ERROR_RATE_LABEL,
        kinds: &[Service],
        value: "a percentage below 100, such as 5% or 0.25%",
        field: "error_limit",
        effect: "A deployment rolls back if more requests get a 5xx answer, and clearly more than \
                  before.",
        set: |it, _, text| {
            routes(it).map(drop)?;
            some(&mut it.error_limit, ErrorLimit::parse(text))
        },
    },
    Label {
        key: requests::WATCH_LABEL,
        kinds: &[Service],
        value: "a duration from 5s to 1h",
        field: "error_limit.watch",
        effect: "A deployment watches the requests for this long after its rollout; the default \
                  is 30s.",
        set: |it, _, text| {
            let watch = duration(text, ErrorLimit::MIN_WATCH);
            let limit = need(&mut it.error_limit, requests::MAX_ERROR_RATE_LABEL)?;
            set(&mut limit.watch, watch.filter(|it| *it <= ErrorLimit::MAX_WATCH))
        },
    },
    Label {
        key: requests::ACCESS_LOG_LABEL,
        kinds: &[Service],
        value: "true or false",
        field: "has_access_log",
        effect: "The proxy logs each request, for `swarm route logs`.",
        set: |it, _, text| {
            routes(it).map(drop)?;
            set(&mut it.has_access_log, text.parse().ok())
        },
    },
    Label {
        key: route::CERTIFICATE_LABEL,
        kinds: &[Service],
        value: "the name of a secret",
        field: "routes.certificate.chain",
        effect: "The proxy uses the certificate chain in this secret.",
        set: |it, _, text| {
            let own = name(text).map(|chain| OwnCertificate { key: chain.clone(), chain });
            routes(it)?.try_for_each(|it| some(&mut it.certificate, own.clone()))
        },
    },
    Label {
        key: route::KEY_LABEL,
        kinds: &[Service],
        value: "the name of a secret",
        field: "routes.certificate.key",
        effect: "This secret has the private key, if the key is not beside the chain.",
        set: |it, _, text| {
            routes(it)?.try_for_each(|it| {
                set(&mut need(&mut it.certificate, route::CERTIFICATE_LABEL)?.key, name(text))
            })
        },
    },
    Label {
        key: SCHEDULE_LABEL,
        kinds: &[Service],
        value: "a cron line, such as 0 3 * * *",
        field: "schedule",
        effect: "The job runs at these times.",
        set: |it, _, text| some(&mut it.schedule, Some(cron(text)?)),
    },
    Label {
        key: TIME_ZONE_LABEL,
        kinds: &[Service],
        value: "a time zone, such as Europe/Berlin",
        field: "schedule.zone",
        effect: "The schedule follows this zone; the default is UTC.",
        set: |it, _, text| zone(need(&mut it.schedule, SCHEDULE_LABEL)?, text),
    },
    Label {
        key: OVERLAP_LABEL,
        kinds: &[Service],
        value: "skip, queue or replace",
        field: "schedule.overlap",
        effect: "This happens to a run that is due before the last one ends; the default is skip.",
        set: |it, _, text| {
            set(&mut need(&mut it.schedule, SCHEDULE_LABEL)?.overlap, Overlap::parse(text))
        },
    },
    Label {
        key: TIMEOUT_LABEL,
        kinds: &[Service],
        value: "a duration above zero, such as 30m",
        field: "job_timeout",
        effect: "A run of the job is stopped after this time.",
        set: |it, _, text| some(&mut it.job_timeout, duration(text, Duration::from_nanos(1))),
    },
    Label {
        key: crate::rehearsal::CHECK_LABEL,
        kinds: &[Service, Container],
        value: "true or false",
        field: "is_rehearsal_check",
        effect: "The job checks the fork at the end of each rehearsal, and runs nowhere else.",
        set: |it, _, text| set(&mut it.is_rehearsal_check, text.parse().ok()),
    },
    Label {
        key: crate::disruption::MAX_UNAVAILABLE_LABEL,
        kinds: &[Service],
        value: "a number above zero",
        field: "max_unavailable",
        effect: "Updates, drains and copies leave at most this many members unavailable; the \
                  default is 1.",
        set: |it, _, text| {
            some(&mut it.max_unavailable, text.parse().ok().filter(|it: &u64| *it > 0))
        },
    },
    Label {
        key: defaults::SHUTDOWN_DELAY_LABEL,
        kinds: &[Service],
        value: "a duration such as 15s",
        field: "container.shutdown_delay",
        effect: "A task stops serving this long before it gets its stop signal.",
        set: |_, it, text| set(&mut it.shutdown_delay, duration(text, Duration::ZERO)),
    },
    Label {
        key: defaults::STOP_AFTER_DISCONNECT_LABEL,
        kinds: &[Service],
        value: "a duration such as 20s",
        field: "container.stop_after_disconnect",
        effect: "A node stops the task within this time after its last contact with the managers.",
        set: |_, it, text| set(&mut it.stop_after_disconnect, duration(text, Duration::ZERO)),
    },
    Label {
        key: defaults::SHARED_NAMES_LABEL,
        kinds: &[Service],
        value: "true or false",
        field: "shares_names",
        effect: "Tasks of other stacks resolve the short name and the aliases of the service.",
        set: |it, _, text| set(&mut it.shares_names, text.parse().ok()),
    },
    Label {
        key: health::RESTART_LABEL,
        kinds: &[Service, Container],
        value: "true or false",
        field: "keeps_unhealthy",
        effect: "With false, an unhealthy task keeps running; the label of the container wins.",
        set: |it, _, text| set(&mut it.keeps_unhealthy, text.parse().ok().map(|it: bool| !it)),
    },
    Label {
        key: readiness::COMMAND_LABEL,
        kinds: &[Service],
        value: "a command",
        field: "readiness.command",
        effect: "Only tasks in which this shell command succeeds get the traffic of the service.",
        set: |it, _, text| some_secret(&mut it.readiness, ReadinessCheck::new(text)),
    },
    Label {
        key: readiness::INTERVAL_LABEL,
        kinds: &[Service],
        value: "a duration of at least 100ms",
        field: "readiness.interval",
        effect: "The readiness check runs this often; the default is 2s.",
        set: |it, _, text| {
            let check = need(&mut it.readiness, readiness::COMMAND_LABEL)?;
            set(&mut check.interval, duration(text, readiness::MIN_INTERVAL))
        },
    },
    Label {
        key: spec::macvlan::PARENTS_LABEL,
        kinds: &[Service],
        value: "a list of host interfaces, such as eth0",
        field: "macvlan_parents",
        effect: "Without a constraint, the service stays on the node that has these interfaces. `swarm up` sets it.",
        set: |it, _, text| {
            let names = text.split(',').map(|name| (!name.is_empty()).then(|| name.to_owned()));
            set(&mut it.macvlan_parents, names.collect())
        },
    },
    Label {
        key: archive::LIVE_LABEL,
        kinds: &[Service, Container],
        value: "true or false",
        field: "keeps_binds",
        effect: "`swarm up` mounts read-only paths from the host, and does not send them with the release.",
        set: |it, _, text| set(&mut it.keeps_binds, text.parse().ok()),
    },
    Label {
        key: archive::PLACEHOLDERS_LABEL,
        kinds: &[Service],
        value: "a list of absolute paths in the container, such as /app/uploads",
        field: "placeholder_binds",
        effect: "`swarm up` records the mounts that had only placeholders, so that they stay live once they have files.",
        set: |it, _, text| {
            let paths = text.split(',').map(spec::mount::clean_target);
            set(&mut it.placeholder_binds, paths.collect())
        },
    },
    Label {
        key: policy::SHARED_FOLDERS_LABEL,
        kinds: &[Service, Container],
        value: "a list of absolute paths in the container, such as /app/uploads",
        field: "shared_folders",
        effect: "The mounts at these paths hold plain files, so any number of tasks and any image may write to them.",
        set: |it, _, text| {
            let paths = text.split(',').map(|path| spec::mount::clean_target(path.trim()));
            it.shared_folders.extend(paths.collect::<Option<Vec<_>>>().ok_or(Fault::Value)?);
            Ok(())
        },
    },
    Label {
        key: container_api::LABEL,
        kinds: &[Service, Container, PlainContainer],
        value: "read or deploy",
        field: "container.api_role",
        effect: "The container has this role at a mounted socket of the API; the lower role wins.",
        set: |_, it, text| {
            let role = container_api::role(text);
            // No role would mean an admin.
            it.api_role = it.api_role.into_iter().chain([role.unwrap_or(Role::Viewer)]).min();
            role.map(drop).ok_or(Fault::Value)
        },
    },
    Label {
        key: CONTAINER_NAME,
        kinds: &[Container],
        value: "a name of letters, digits and - _ . that does not look like an id",
        field: "container.container_name",
        effect: "Commands also find the container by this name.",
        set: |_, it, text| {
            some(&mut it.container_name, name(text).filter(|it| is_container_name(it)))
        },
    },
    Label {
        key: ENV_TEMPLATES,
        kinds: &[Container],
        value: "true or false",
        field: "container.literal_env",
        effect: "With false, placeholders in the values of variables are text.",
        set: |_, it, text| set(&mut it.literal_env, text.parse().ok().map(|it: bool| !it)),
    },
    Label {
        key: RULES_LABEL,
        kinds: &[Service],
        value: "compose",
        field: "compose_volumes",
        effect: "The default scope is single, and anonymous volumes outlive their tasks.",
        set: |it, _, text| set(&mut it.compose_volumes, (text == COMPOSE_RULES).then_some(true)),
    },
    Label {
        key: SCOPE_LABEL,
        kinds: &[Volume, LocalVolume],
        value: "single or per-node",
        field: "scope",
        effect: "The cluster has one copy of the volume, or each node has its own.",
        set: |it, _, text| some(&mut it.scope, VolumeScope::parse(text)),
    },
    Label {
        key: policy::HISTORY_LABEL,
        kinds: &[Volume, Service],
        value: "1m or more, such as 24h",
        field: "policy.history",
        effect: "The volume can go back to a time within this period. This is not a backup. The volume is in its node's pool; existing data is converted with one short stop. Only an admin can shorten the period.",
        set: |it, _, text| some(&mut it.policy.history, duration(text, Duration::from_secs(60))),
    },
    Label {
        key: policy::STANDBY_LABEL,
        kinds: &[Volume, Service],
        value: "1s or more, such as 5m",
        field: "policy.standby",
        effect: "Another node gets a standby copy at this interval. The volume is in its node's pool; existing data is converted with one short stop.",
        set: |it, _, text| some(&mut it.policy.standby, duration(text, Duration::from_secs(1))),
    },
    Label {
        key: policy::AUTO_FAILOVER_LABEL,
        kinds: &[Volume, Service],
        value: "1s or more, such as 5m",
        field: "policy.auto_failover",
        effect: "The leader fails the volume over if its node is lost, and at most this period of writes with it.",
        set: |it, _, text| {
            need(&mut it.policy.standby, policy::STANDBY_LABEL)?;
            some(&mut it.policy.auto_failover, duration(text, Duration::from_secs(1)))
        },
    },
    Label {
        key: policy::MAX_PAUSE_LABEL,
        kinds: &[Volume, Service],
        value: "a duration, such as 10s",
        field: "policy.max_pause",
        effect: "A copy freezes the tasks for at most this time.",
        set: |it, _, text| some(&mut it.policy.max_pause, duration(text, Duration::from_millis(1))),
    },
    Label {
        key: policy::LOG_LABEL,
        kinds: &[Volume, Service],
        value: "a folder relative to the top of the volume, such as pg_wal",
        field: "policy.log",
        effect: "This folder stays outside the pool, where commits are faster. A change takes one short stop.",
        set: |it, _, text| {
            if !it.policy.needs_pool() {
                return Err(explained(
                    "it applies only with swarm.volume.history or swarm.volume.standby; add one of \
                     them, or remove this label",
                ));
            }
            some(&mut it.policy.log, relative_path(text))
        },
    },
    Label {
        key: policy::SHARED_LABEL,
        kinds: &[Volume, Service],
        value: "true or false",
        field: "policy.is_shared",
        effect: "The volume holds plain files, so any number of tasks and any image may write to it.",
        set: |it, _, text| set(&mut it.policy.is_shared, text.parse().ok()),
    },
    Label {
        key: policy::RATE_LIMIT_LABEL,
        kinds: &[Volume, Service],
        value: "bytes per second, at least 1k, such as 50m",
        field: "policy.rate_limit",
        effect: "Copies of the volume are limited to this rate. Without it, only a full standby copy is limited, to 50 MiB/s.",
        set: |it, _, text| {
            let rate = parse_bytes(text).ok().and_then(|it| u64::try_from(it).ok());
            some(&mut it.policy.rate_limit, rate.filter(|it| *it >= 1024))
        },
    },
    Label {
        key: policy::BACKUP_SCHEDULE_LABEL,
        kinds: &[Volume, Service],
        value: "a cron line, such as 0 3 * * *, or off",
        field: "policy.schedule",
        effect: "Backups start at these times; the default is each night at 03:00 UTC. Only an admin can turn them off.",
        set: |it, _, text| match text {
            policy::OFF => set(&mut it.policy.is_backup_off, Some(true)),
            _ => some(&mut it.policy.schedule, Some(cron(text)?)),
        },
    },
    Label {
        key: policy::BACKUP_TIME_ZONE_LABEL,
        kinds: &[Volume, Service],
        value: "a time zone, such as Europe/Berlin",
        field: "policy.schedule.zone",
        effect: "The schedule of backups follows this zone; the default is UTC.",
        set: |it, _, text| {
            zone(need(&mut it.policy.schedule, policy::BACKUP_SCHEDULE_LABEL)?, text)
        },
    },
    Label {
        key: policy::BACKUP_VERIFY_LABEL,
        kinds: &[Volume, Service],
        value: "a cron line, such as 0 5 * * 0",
        field: "policy.verify",
        effect: "At these times, the stack's newest backups are restored into a fork and started.",
        set: |it, _, text| {
            let zone = it.policy.schedule.as_ref().and_then(|it| it.zone.clone());
            some(&mut it.policy.verify, Some(ScheduleSpec { zone, ..cron(text)? }))
        },
    },
    Label {
        key: policy::BACKUP_KEEP_LABEL,
        kinds: &[Volume, Service],
        value: "all, or rules such as within=48h,daily=7,weekly=4 (also last, hourly, \
                  monthly and yearly)",
        field: "policy.retention",
        effect: "These backups stay.",
        set: |it, _, text| some(&mut it.policy.retention, Retention::parse(text)),
    },
    Label {
        key: policy::BACKUP_BEFORE_LABEL,
        kinds: &[Volume, Service],
        value: "a command",
        field: "policy.before",
        effect: "This shell command runs in a task before each backup.",
        set: |it, _, text| some(&mut it.policy.before, (!text.is_empty()).then(|| text.to_owned())),
    },
    Label {
        key: policy::BACKUP_SERVICE_LABEL,
        kinds: &[Volume, Service],
        value: "the name of a service",
        field: "policy.service",
        effect: "The command before a backup runs in a task of this service.",
        set: |it, _, text| {
            need(&mut it.policy.before, policy::BACKUP_BEFORE_LABEL)?;
            some(&mut it.policy.service, (!text.is_empty()).then(|| text.to_owned()))
        },
    },
    Label {
        key: policy::BACKUP_PATH_LABEL,
        kinds: &[Volume, Service],
        value: "a folder relative to the top of the volume, such as dumps",
        field: "policy.path",
        effect: "Backups save only this folder.",
        set: |it, _, text| some(&mut it.policy.path, relative_path(text)),
    },
];

fn set<T>(field: &mut T, value: Option<T>) -> Result<(), Fault> {
    *field = value.ok_or(Fault::Value)?;
    Ok(())
}

fn some<T>(field: &mut Option<T>, value: Option<T>) -> Result<(), Fault> {
    set(field, value.map(Some))
}

fn some_secret<T>(field: &mut Option<T>, value: Option<T>) -> Result<(), Fault> {
    some(field, value).map_err(|_| Fault::SecretValue)
}

fn need<'f, T>(field: &'f mut Option<T>, label: &'static str) -> Result<&'f mut T, Fault> {
    field.as_mut().ok_or(Fault::Needs(label))
}

fn explained(why: impl ToString) -> Fault {
    Fault::Explained(why.to_string())
}

fn routes(fields: &mut LabelFields) -> Result<impl Iterator<Item = &mut Route>, Fault> {
    if fields.routes.is_empty() {
        Err(Fault::Needs(route::LABEL))
    } else {
        Ok(fields.routes.iter_mut())
    }
}

fn route_options(fields: &mut LabelFields) -> Result<&mut RouteOptions, Fault> {
    routes(fields).map(drop)?;
    Ok(&mut fields.route_options)
}

fn hsts(options: &mut RouteOptions, text: &str) -> Result<(), Fault> {
    let name = "strict-transport-security";
    let one_year = "max-age=31536000";
    let is_on: bool = text.parse().ok().ok_or(Fault::Value)?;
    if is_on && options.headers.insert(name.to_owned(), one_year.to_owned()).is_some() {
        return Err(explained("swarm.https.headers sets this header too; remove one of them"));
    }
    Ok(())
}

fn name(text: &str) -> Option<String> {
    names::is_compose_name(text).then(|| text.to_owned())
}

fn cron(line: &str) -> Result<ScheduleSpec, Fault> {
    let schedule = Schedule::new(line, None, Overlap::Skip).map_err(explained)?;
    let first = schedule.next(Timestamp::default());
    first.ok_or_else(|| explained("the schedule never matches a real date"))?;
    Ok(ScheduleSpec { line: line.to_owned(), zone: None, overlap: Overlap::Skip })
}

fn zone(schedule: &mut ScheduleSpec, zone: &str) -> Result<(), Fault> {
    Schedule::new(&schedule.line, Some(zone), schedule.overlap).map_err(explained)?;
    some(&mut schedule.zone, Some(zone.to_owned()))
}

fn relative_path(text: &str) -> Option<String> {
    let path = text.trim_end_matches('/');
    path.split('/').all(|part| !matches!(part, "" | "." | "..")).then(|| path.to_owned())
}
