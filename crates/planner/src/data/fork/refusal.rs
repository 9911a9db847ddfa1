//! Why a fork, or a service in or next to one, is refused.

use swarm_types::fork::SOURCE_LABEL;
use swarm_types::isolation::Breach;

use crate::facts::mounts::SETTINGS_FILE_ADVICE;
use crate::facts::size_error::Excess;

/// Why a stack cannot be forked, or a service doesn't fit a fork.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ForkRefusal {
    /// The fork has its source's name.
    #[error("a fork of stack {origin} needs another name, as in `swarm up -p rescue`")]
    SameName {
        /// The source stack's name.
        origin: String,
    },
    /// The source is a fork.
    #[error("stack {stack} is a fork itself: use --data-from {origin}")]
    ForkOfFork {
        /// The stack's name.
        stack: String,
        /// The source stack's name.
        origin: String,
    },
    /// The stack already has objects.
    #[error(
        "--data-from needs a new stack, but {stack} has {object}: {advice}",
        advice = new_stack_advice(*.is_fork)
    )]
    NotNew {
        /// The stack's name.
        stack: String,
        /// Its kind and name.
        object: String,
        /// Whether the stack is a fork.
        is_fork: bool,
    },
    /// The request names too many volumes.
    #[error("the volume list {0}")]
    TooManyVolumes(Excess),
    /// The request names a current copy or a host folder, which only the managers choose.
    #[error("a fork's request may name only saved states: name none for the current data")]
    LiveState,
    /// The source doesn't exist.
    #[error("stack {origin:.255} has no services and no data to copy: see `swarm stack ls`")]
    NoData {
        /// The source stack's name.
        origin: String,
    },
    /// A copy cannot get its name.
    #[error("cannot copy volume {volume:.255}: the name {name:.255} is taken or invalid")]
    CopyName {
        /// The volume's name.
        volume: String,
        /// The copy's name.
        name: String,
    },
    /// A service outside a fork has a fork's label.
    #[error(
        "service {service:.255} has the label {SOURCE_LABEL} outside of a fork: create a fork \
         with --data-from"
    )]
    RecordOutsideFork {
        /// The service's name.
        service: String,
    },
    /// A service would mount the source's own volume.
    #[error(
        "volume {volume:.255} is external or has a fixed name, and the fork has no copy of it: \
         only data of stack {origin} is copied, when the fork is created; mount another volume \
         in an override file"
    )]
    NoCopy {
        /// The volume's name.
        volume: String,
        /// The source stack's name.
        origin: String,
    },
    /// Two volumes would get the same name.
    #[error(
        "volumes {volume:.255} and {other:.255} would have the same name in the fork: mount \
         another volume in an override file"
    )]
    NameClash {
        /// The volume's name.
        volume: String,
        /// The name of the other one.
        other: String,
    },
    /// An ordinary stack asks for the routes of a fork.
    #[error(
        "stack {stack:.255} is not a fork: leave out --route and --no-route, and set its routes \
         with the label swarm.https"
    )]
    RouteOutsideFork {
        /// The stack's name.
        stack: String,
    },
    /// The fork of a rehearsal would get a route.
    #[error("stack {stack:.255} is for rehearsals, which get no routes: choose another name")]
    RouteOfRehearsal {
        /// The stack's name.
        stack: String,
    },
    /// The deploy lacks a service whose route it would set or take away.
    #[error(
        "cannot change the route of service {service:.255}, which is not part of this deploy: \
         check its name, and deploy all services"
    )]
    RouteOfOtherService {
        /// The service's name.
        service: String,
    },
    /// The routes of one service name different ports.
    #[error("the routes of service {service:.255} have different ports: use one port for all")]
    RoutePorts {
        /// The service's name.
        service: String,
    },
    /// Anybody could use the route.
    #[error(
        "a fork's route shows its source's data: add --route-login SECRET, or --route-allow with \
         your own addresses"
    )]
    OpenRoute,
    /// Deployers could replace the users of the route.
    #[error(
        "secret {secret:.255} belongs to stack {stack}, whose deployers could change the login: \
         use a secret without a stack, from `swarm secret create`"
    )]
    LoginOfStack {
        /// The secret's name.
        secret: String,
        /// The name of its stack.
        stack: String,
    },
    /// Another stack serves the host name by a wildcard.
    #[error("host name {host} is in use by the wildcard of service {service}: use another name")]
    HostBelowWildcard {
        /// The host name.
        host: String,
        /// The name of the service with the wildcard.
        service: String,
    },
    /// A fork's service could reach the outside.
    #[error("{breach}: {advice}", advice = way_out_advice(*.is_rehearsal, *.has_writable_bind))]
    WayOut {
        /// The setting that crosses the boundary.
        breach: Breach,
        /// Whether the fork is a rehearsal's, which has no files of its own.
        is_rehearsal: bool,
        /// Whether the service has a writable bind, which may be a settings file.
        has_writable_bind: bool,
    },
    /// A service outside would reach into a fork.
    #[error("{breach}: reach the fork with `swarm exec` or `swarm port-forward`")]
    WayIn {
        /// The setting that crosses the boundary.
        breach: Breach,
    },
}

fn way_out_advice(is_rehearsal: bool, has_writable_bind: bool) -> String {
    let removal = if is_rehearsal {
        "deploy the stack without that setting (a verification then needs a new backup)"
    } else {
        "remove that setting in an override file, or leave this service out"
    };
    if has_writable_bind {
        format!("{removal}; {SETTINGS_FILE_ADVICE}")
    } else {
        removal.to_owned()
    }
}

fn new_stack_advice(is_fork: bool) -> &'static str {
    if is_fork {
        "to update this fork, leave out --data-from; for new data, choose another name"
    } else {
        "choose another name"
    }
}
