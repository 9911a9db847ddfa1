//! A service as `GET /services/{id}` shows it.

use serde_json::Value;
use swarm_client::ServiceRow;
use swarm_types::Service;
use swarm_types::spec::service::{
    EndpointSpec, PortConfig, ServiceMode, ServiceSpec, UpdateConfig,
};
use swarm_types::spec::task::{
    GenericResource, Limits, Placement, PlacementPreference, Resources, TaskSpec,
};

use super::container::container;
use super::words;
use crate::schema::nanos::Nanos;
use crate::schema::{Empty, ObjectVersion, Time, encode, service as docker, task_spec};
use crate::view::{published, with_defaults};

pub fn service(service: &Service) -> Value {
    encode(&typed(service))
}

/// The service with `UpdateConfig` and `RollbackConfig` only if its spec has them.
pub fn service_as_stored(service: &Service) -> Value {
    encode(&docker::Service { spec: spec(&service.spec), ..typed(service) })
}

/// The service as stored, with the numbers of its tasks.
pub fn service_with_status(row: &ServiceRow) -> Value {
    let status = docker::ServiceStatus {
        running: row.job.map_or(row.running, |job| job.running),
        desired: row.concurrent(),
        completed: row.job.map_or(0, |job| job.completed),
    };
    let spec = spec(&row.service.spec);
    encode(&docker::Service { spec, status: Some(status), ..typed(&row.service) })
}

fn typed(service: &Service) -> docker::Service {
    let virtual_ips = service.endpoint.virtual_ips.iter().map(|it| docker::VirtualIp {
        network_id: it.network.to_string(),
        addr: it.address.to_string(),
    });
    docker::Service {
        id: service.id.to_string(),
        version: ObjectVersion { index: service.meta.spec_version },
        created_at: service.meta.wall_created_at().into(),
        updated_at: service.meta.wall_updated_at().into(),
        spec: spec(&with_defaults(&service.spec)),
        previous_spec: service.previous_spec().map(spec),
        endpoint: docker::Endpoint {
            spec: endpoint(&service.spec.endpoint),
            ports: ports(&published(service)),
            virtual_ips: virtual_ips.collect(),
        },
        update_status: service.docker_update_status().map(|it| docker::UpdateStatus {
            state: it.state.as_str().to_owned(),
            started_at: it.started_at.map(|at| service.meta.wall_time(at).into()),
            completed_at: it.completed_at.map(|at| service.meta.wall_time(at).into()),
            message: it.message(),
        }),
        status: None,
        job_status: service.job.as_ref().map(|job| docker::JobStatus {
            job_iteration: ObjectVersion { index: job.iteration },
            last_execution: Time(job.started_at()),
        }),
    }
}

/// The spec of a service.
pub(crate) fn spec(spec: &ServiceSpec) -> docker::ServiceSpec {
    let mut task_template = template(&spec.task);
    let mut labels = spec.annotations.labels.clone();
    let networks = if labels.remove(crate::read::SPEC_NETWORKS_LABEL).is_some() {
        std::mem::take(&mut task_template.networks)
    } else {
        Vec::new()
    };
    docker::ServiceSpec {
        name: spec.annotations.name.clone(),
        labels,
        task_template,
        mode: mode(spec.mode),
        update_config: spec.update.as_ref().map(update),
        rollback_config: spec.rollback.as_ref().map(update),
        networks,
        endpoint_spec: endpoint(&spec.endpoint),
    }
}

fn mode(mode: ServiceMode) -> docker::ServiceMode {
    let mut it = docker::ServiceMode::default();
    match mode {
        ServiceMode::Replicated { replicas } => {
            it.replicated = Some(docker::Replicated { replicas: Some(replicas) });
        }
        ServiceMode::Global => it.global = Some(Empty {}),
        ServiceMode::ReplicatedJob { max_concurrent, total_completions } => {
            it.replicated_job = Some(docker::ReplicatedJob {
                max_concurrent: Some(max_concurrent),
                total_completions: Some(total_completions),
            });
        }
        ServiceMode::GlobalJob => it.global_job = Some(Empty {}),
    }
    it
}

fn update(config: &UpdateConfig) -> docker::UpdateConfig {
    docker::UpdateConfig {
        parallelism: config.parallelism,
        delay: Nanos(config.delay),
        failure_action: words::failure_action(config.failure_action).to_owned(),
        monitor: Nanos(config.monitor),
        max_failure_ratio: docker::Ratio(f64::from(config.max_failure_millionths) / 1e6),
        order: words::update_order(config.order).to_owned(),
    }
}

fn endpoint(spec: &EndpointSpec) -> docker::EndpointSpec {
    docker::EndpointSpec {
        mode: words::endpoint_mode(spec.mode).to_owned(),
        ports: ports(&spec.ports),
    }
}

pub(super) fn ports(ports: &[PortConfig]) -> Vec<docker::PortConfig> {
    let one = |port: &PortConfig| docker::PortConfig {
        name: port.name.clone(),
        protocol: port.protocol.as_str().to_owned(),
        target_port: port.target,
        published_port: port.published,
        publish_mode: words::publish_mode(port.mode).to_owned(),
    };
    ports.iter().map(one).collect()
}

pub(super) fn template(task: &TaskSpec) -> task_spec::TaskSpec {
    let networks = task.networks.iter().map(|it| task_spec::NetworkAttachmentConfig {
        target: words::network(it.target),
        aliases: it.aliases.clone(),
        driver_opts: it.driver_options.clone(),
    });
    task_spec::TaskSpec {
        container_spec: task.container().map(container),
        resources: resources(&task.resources),
        restart_policy: task_spec::RestartPolicy {
            condition: words::restart_condition(task.restart.condition).to_owned(),
            delay: Some(Nanos(task.restart.delay)),
            max_attempts: task.restart.max_attempts,
            window: Nanos(task.restart.window),
        },
        placement: placement(task.placement.clone()),
        networks: networks.collect(),
        log_driver: task.log_driver.as_ref().map(Into::into),
        force_update: task.force_update,
        runtime: "container".to_owned(),
        ..task_spec::TaskSpec::default()
    }
}

fn resources(resources: &Resources) -> task_spec::Resources {
    let Limits { nano_cpus, memory_bytes, pids } = resources.limits;
    task_spec::Resources {
        limits: task_spec::Limits { nano_cpus, memory_bytes, pids },
        reservations: task_spec::Reservations {
            nano_cpus: resources.reservations.nano_cpus,
            memory_bytes: resources.reservations.memory_bytes,
            generic_resources: generic(&resources.reservations.generic),
        },
        swap_bytes: resources.swap_bytes,
        memory_swappiness: resources.memory_swappiness,
    }
}

pub(super) fn generic(resources: &[GenericResource]) -> Vec<task_spec::GenericResource> {
    let one = |resource| match resource {
        GenericResource::Named { kind, value } => task_spec::GenericResource {
            named_resource_spec: Some(task_spec::NamedResource { kind, value }),
            discrete_resource_spec: None,
        },
        GenericResource::Discrete { kind, value } => task_spec::GenericResource {
            named_resource_spec: None,
            discrete_resource_spec: Some(task_spec::DiscreteResource { kind, value }),
        },
    };
    resources.iter().cloned().map(one).collect()
}

fn placement(placement: Placement) -> task_spec::Placement {
    let preference = |PlacementPreference::Spread { descriptor }| task_spec::PlacementPreference {
        spread: task_spec::SpreadOver { spread_descriptor: descriptor },
    };
    let platforms = placement
        .platforms
        .into_iter()
        .map(|it| task_spec::Platform { architecture: it.architecture, os: it.os });
    task_spec::Placement {
        constraints: placement.constraints,
        preferences: placement.preferences.into_iter().map(preference).collect(),
        max_replicas: placement.max_replicas,
        platforms: platforms.collect(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use swarm_template::VisibleJson;
    use swarm_types::object::revision::Revision;
    use swarm_types::object::service::{UpdateState, UpdateStatus};

    use super::*;
    use crate::view::fixture;

    #[test]
    fn completed_update_is_left_out_after_a_later_change() {
        let mut it = fixture::service("web", 1);
        for (state, reported_on, shown) in [
            (UpdateState::Completed, 2, Some("completed")),
            (UpdateState::Completed, 1, None),
            (UpdateState::Paused, 1, Some("paused")),
        ] {
            let status = UpdateStatus::new(state, it.meta.updated_at);
            let revision = |number| {
                let update = (number == reported_on).then(|| status.clone());
                Revision { number, rollout: 1, update, ..Revision::default() }
            };
            it.revisions = vec![revision(1), revision(2)];

            let rendered = serde_json::to_value(VisibleJson(&service_as_stored(&it))).unwrap();

            assert_eq!(rendered["UpdateStatus"]["State"].as_str(), shown);
        }
    }

    #[test]
    fn empty_fields_are_left_out_and_durations_are_nanoseconds() {
        let mut it = fixture::service("web", 1);
        it.meta.spec_version = 7;
        it.spec = ServiceSpec::default();
        it.spec.task.networks = vec![Default::default()];

        let rendered = serde_json::to_value(VisibleJson(&service(&it))).unwrap();

        assert_eq!(rendered["Version"]["Index"], 7);
        assert_eq!(rendered["CreatedAt"], "1970-01-01T00:00:00Z");
        assert_eq!(rendered["Spec"]["Mode"], json!({ "Replicated": { "Replicas": 1 } }));
        assert_eq!(rendered["Spec"]["TaskTemplate"]["RestartPolicy"]["Delay"], 5_000_000_000_u64);
        assert_eq!(rendered["Spec"]["TaskTemplate"]["Networks"], json!([{ "Target": "host" }]));
        assert!(rendered.get("PreviousSpec").is_none());
        assert!(rendered["Spec"]["TaskTemplate"]["ContainerSpec"].get("Env").is_none());
    }

    #[test]
    fn ports_of_nodes_are_published_too() {
        let mut it = fixture::service("web", 1);
        it.endpoint.ports.clear();
        it.spec.endpoint.ports = fixture::host_ports();

        let rendered = serde_json::to_value(VisibleJson(&service(&it))).unwrap();

        let port = json!({
            "Protocol": "tcp", "TargetPort": 80, "PublishedPort": 8080, "PublishMode": "host"
        });
        assert_eq!(rendered["Endpoint"]["Ports"], json!([port]));
    }

    #[test]
    fn a_ratio_is_written_as_go_writes_it() {
        let ratio = |max_failure_millionths| {
            let config = UpdateConfig { max_failure_millionths, ..UpdateConfig::default() };
            encode(&update(&config))["MaxFailureRatio"].to_string()
        };
        assert_eq!([ratio(0), ratio(250_000), ratio(1_000_000)], ["0", "0.25", "1"]);
    }
}
