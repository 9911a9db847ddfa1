//! A cluster with two stacks. Ann deploys `shop`; `shop_agent` is an admin's service in that stack.

use swarm_access::{Action, Caller, Denied, authorize};
use swarm_state::{Snapshot, State};
use swarm_types::labels::Kind;
use swarm_types::object::node::NodeDescription;
use swarm_types::object::service::{UpdateState, UpdateStatus};
use swarm_types::object::volume::{CurrentCopy, ReportedVolume, VolumeScope};
use swarm_types::readiness::{self, ReadinessCheck};
use swarm_types::spec::container::ContainerSpec;
use swarm_types::spec::mount::{Mount, MountKind};
use swarm_types::spec::network::NetworkSpec;
use swarm_types::spec::node::NodeRole;
use swarm_types::spec::secret::{
    ConfigReference, ConfigSpec, FileTarget, SecretReference, SecretSpec,
};
use swarm_types::spec::service::{PortConfig, PublishMode, ServiceSpec};
use swarm_types::spec::task::{NetworkAttachmentConfig, NetworkTarget, TaskRuntime};
use swarm_types::spec::{Annotations, NAMESPACE_LABEL};
use swarm_types::{
    Change, ClusterTime, Config, CreateTask, FreshId, IdSource, Meta, Network, NewTemplate, Node,
    Principal, Rights, Role, Service, Stacks, Task, TaskState, Volume,
};
use testkit::objects;

/// Stands in every place that a viewer must not read.
pub(crate) const PASSWORD: &str = "hunter2";

pub(crate) fn id<T: FreshId>() -> T {
    IdSource::system().draw()
}

pub(crate) fn user(role: Role, stacks: &[&str]) -> Caller {
    let stacks = match stacks {
        ["*"] => Stacks::All,
        names => Stacks::Only(names.iter().map(ToString::to_string).collect()),
    };
    let mut rights = Rights::new(role, stacks);
    rights.networks.insert("edge".to_owned());
    rights.ports.insert(8080);
    rights.hostnames.extend(["shop.example", "*.shop.internal"].map(String::from));
    Caller { principal: Principal::User(id()), name: "ann".to_owned(), rights }
}

pub(crate) fn ann() -> Caller {
    user(Role::Deployer, &["shop"])
}

pub(crate) fn named(name: &str, stack: &str) -> Annotations {
    let label = (!stack.is_empty()).then(|| (NAMESPACE_LABEL.to_owned(), stack.to_owned()));
    Annotations::of(Kind::Payload, name.to_owned(), label.into_iter().collect())
}

pub(crate) fn container(spec: &mut ServiceSpec) -> &mut ContainerSpec {
    let TaskRuntime::Container(container) = &mut spec.task.runtime else { panic!("no container") };
    container
}

pub(crate) fn spec(name: &str, stack: &str) -> ServiceSpec {
    let mut spec = ServiceSpec { annotations: named(name, stack), ..ServiceSpec::default() };
    "registry.example/web:1".clone_into(&mut container(&mut spec).image);
    container(&mut spec).env = vec![format!("KEY={PASSWORD}")];
    spec.annotations.labels.insert(readiness::COMMAND_LABEL.to_owned(), PASSWORD.to_owned());
    spec.annotations.fields.readiness = ReadinessCheck::new(PASSWORD);
    spec
}

pub(crate) fn mount(spec: &mut ServiceSpec, source: &str) {
    let target = format!("/{}", container(spec).mounts.len());
    container(spec).mounts.push(Mount { source: source.to_owned(), target, ..Mount::default() });
}

pub(crate) fn create(mut spec: ServiceSpec) -> Change {
    swarm_types::labels::derive(&mut spec);
    Change::CreateService(Box::new(Service::new(id(), spec)))
}

pub(crate) fn create_secret(annotations: Annotations) -> Change {
    let spec = SecretSpec { annotations, ..SecretSpec::default() };
    Change::CreateSecret(Box::new(objects::secret(id(), spec)))
}

pub(crate) fn create_config(annotations: Annotations) -> Change {
    let spec = ConfigSpec { annotations, data: PASSWORD.into(), templating: None };
    Change::CreateConfig(Box::new(Config { id: id(), meta: Meta::default(), spec }))
}

pub(crate) fn create_network(annotations: Annotations, ingress: bool) -> Change {
    let spec = NetworkSpec { annotations, ingress, ..NetworkSpec::default() };
    Change::CreateNetwork(Box::new(Network::new(id(), spec)))
}

pub(crate) fn create_volume(name: &str, stack: &str) -> Change {
    Change::CreateVolume(Box::new(Volume {
        id: id(),
        meta: Meta::default(),
        annotations: named(name, ""),
        stack: stack.to_owned(),
        scope: VolumeScope::Single,
        slot: 1,
        anonymous_path: String::new(),
        folder: None,
        declared: Default::default(),
        former_stacks: Vec::new(),
        images: Vec::new(),
        node: None,
        removed_hostname: String::new(),
        generation: 1,
        copy: CurrentCopy::Initial,
        activity: Default::default(),
    }))
}

/// A node on which an admin has made two volumes by hand.
fn create_node() -> Change {
    let volume = |name: &str, is_unmanaged| ReportedVolume {
        name: name.to_owned(),
        is_unmanaged,
        ..ReportedVolume::default()
    };
    Change::CreateNode(Box::new(Node {
        description: NodeDescription { hostname: "m1".to_owned(), ..NodeDescription::default() },
        volumes: vec![
            volume("bank_data", false),
            volume("shop_etc", true),
            volume("shop_manual", false),
        ],
        ..objects::node(id(), NodeRole::Worker)
    }))
}

pub(crate) struct World(pub(crate) Snapshot);

impl World {
    pub(crate) fn new() -> Self {
        let mut world = Self(State::new().snapshot());
        for (name, stack) in [
            ("shop_own", "shop"),
            ("shop_script", "shop"),
            ("bank_data", "bank"),
            ("shop_loose", ""),
        ] {
            let object = || named(name, stack);
            world.apply(&[
                create_secret(object()),
                create_config(object()),
                create_volume(name, stack),
            ]);
            world.apply(&[create_network(object(), false)]);
        }
        let anonymous = create_volume("shop_agent.1.data", "shop");
        world.apply(&[create_network(named("edge", ""), false), create_node(), anonymous]);
        world.apply(&[create_network(named("ingress", ""), true)]);
        let [mut web, mut agent] = ["shop_web", "shop_agent"].map(|name| spec(name, "shop"));
        container(&mut agent).privileged = true;
        let mut sibling = spec("shop_sibling", "shop");
        for (spec, data) in [(&mut web, "shop_own"), (&mut agent, "shop_script")] {
            mount(spec, data);
            world.add_secret(spec, data);
            world.add_config(spec, data);
        }
        mount(&mut sibling, "shop_script");
        mount(&mut sibling, "shop_second");
        let others =
            [spec("bank_db", "bank"), spec("shop_admin_ui", "shop_admin"), spec("loose", "")];
        for spec in [web, agent, sibling].into_iter().chain(others) {
            let name = spec.annotations.name.clone();
            world.apply(&[create(spec)]);
            world.add_task(&name);
        }
        world
    }

    /// Writes as an admin.
    pub(crate) fn apply(&mut self, changes: &[Change]) {
        self.0 = self.0.after(changes).unwrap();
    }

    /// Gives the update of a service that state. Only a completed one becomes a rollback target.
    pub(crate) fn reach(&mut self, service: &str, state: UpdateState) {
        let status = Box::new(UpdateStatus::new(state, self.0.at()));
        self.apply(&[Change::SetUpdateStatus(self.service(service).id, status)]);
    }

    pub(crate) fn add_task(&mut self, service: &str) {
        let service = self.service(service);
        let template =
            NewTemplate::Service { service: service.id, spec_version: service.meta.spec_version };
        self.apply(&[Change::CreateTask(Box::new(CreateTask {
            id: id(),
            template,
            slot: 1,
            node: None,
            desired: TaskState::Running,
            replaces: None,
            start_after: ClusterTime::default(),
            job_iteration: None,
            earlier_attempts: 0,
            earlier_starts: Vec::new(),
            is_move: false,
        }))]);
    }

    pub(crate) fn service(&self, name: &str) -> &Service {
        self.0.service_by_name(name).unwrap()
    }

    pub(crate) fn task(&self, service: &str) -> &Task {
        self.0.tasks_of_service(&self.service(service).id).next().unwrap()
    }

    pub(crate) fn add_secret(&self, spec: &mut ServiceSpec, name: &str) {
        let id = self.0.secret_by_name(name).unwrap().id;
        let name = name.to_owned();
        container(spec).secrets.push(SecretReference { id, name, target: FileTarget::default() });
    }

    pub(crate) fn add_config(&self, spec: &mut ServiceSpec, name: &str) {
        let id = self.0.config_by_name(name).unwrap().id;
        let name = name.to_owned();
        container(spec).configs.push(ConfigReference { id, name, target: None });
    }

    pub(crate) fn join(&self, spec: &mut ServiceSpec, network: &str) {
        let target = NetworkTarget::Network(self.0.network_by_name(network).unwrap().id);
        spec.task.networks.push(NetworkAttachmentConfig { target, ..Default::default() });
    }

    pub(crate) fn update(&self, name: &str, edit: impl FnOnce(&mut ServiceSpec)) -> Change {
        let mut spec = self.service(name).spec.clone();
        edit(&mut spec);
        swarm_types::labels::derive(&mut spec);
        Change::UpdateService(self.service(name).id, Box::new(spec))
    }

    /// The verdict on changes that the state itself accepts.
    #[track_caller]
    pub(crate) fn write(&self, caller: &Caller, changes: &[Change]) -> Result<(), Denied> {
        let (after, events) = self.0.effects(changes).unwrap();
        authorize(caller, Action::Write { before: &self.0, after: &after, events: &events })
    }
}

/// An empty `expected` stands for success; otherwise the refusal contains it.
#[track_caller]
pub(crate) fn assert_verdict<T>(verdict: Result<T, Denied>, expected: &str, case: &str) {
    match verdict {
        Ok(_) => assert_eq!(expected, "", "{case} is allowed"),
        Err(denied) => {
            let text = denied.to_string();
            assert!(!expected.is_empty() && text.contains(expected), "{case}: {text}");
        }
    }
}

pub(crate) type Edit = fn(&mut ServiceSpec);

pub(crate) fn publish(spec: &mut ServiceSpec, published: u16, mode: PublishMode) {
    spec.endpoint.ports.push(PortConfig { target: 80, published, mode, ..PortConfig::default() });
}

pub(crate) fn bind(spec: &mut ServiceSpec, source: &str) {
    let source = source.to_owned();
    let target = "/host".to_owned();
    container(spec).mounts.push(Mount {
        kind: MountKind::Bind,
        source,
        target,
        ..Mount::default()
    });
}

/// Checks the edit as part of a new service, and as an update.
pub(crate) fn assert_spec(
    world: &World,
    edit: impl Fn(&mut ServiceSpec),
    expected: &str,
    case: &str,
) {
    let mut new = spec("shop_new", "shop");
    edit(&mut new);
    for change in [create(new), world.update("shop_web", &edit)] {
        let changes = [change];
        assert_verdict(world.write(&ann(), &changes), expected, case);
        assert_verdict(world.write(&user(Role::Viewer, &["*"]), &changes), "--role deployer", case);
        assert_verdict(world.write(&Caller::local_admin(), &changes), "", case);
    }
}
