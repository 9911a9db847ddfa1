//! `fixtures/swarm/answers.json` has the answers of Docker 26 after `fixtures/swarm/record`.

use swarm_compose::Object as Declared;
use swarm_types::spec::service::ServiceMode;
use swarm_types::spec::task::TaskRuntime;

use super::*;

/// The folder of the tests with the stock client, whose files are deployed there.
const CLIENT: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../integration/suites/docker/tests/docker");
const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/swarm");

struct Files;

impl ClientHost for Files {
    fn variable(&self, _: &str) -> Option<String> {
        None
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        std::fs::read(path)
    }
}

fn answers() -> Answers {
    let text = std::fs::read_to_string(format!("{FIXTURES}/answers.json")).unwrap();
    let mut answers: Value = serde_json::from_str(&text).unwrap();
    let mut take = |key: &str| answers[key].take();
    Answers {
        services: take("services"),
        networks: take("networks"),
        secrets: take("secrets"),
        configs: take("configs"),
        nodes: take("nodes"),
        tasks: take("tasks"),
    }
}

fn import() -> Import {
    Import::read(&answers())
}

fn valid<S: validate::Spec>(spec: S) -> S {
    validate(spec, &mut IdSource::seeded(0)).unwrap().into_inner()
}

/// Services and networks that a deploy of the file creates.
fn deployed(
    stack: &str,
    text: &str,
    host: &dyn ClientHost,
    ids: &Ids,
) -> (Vec<ServiceSpec>, Vec<Declared<NetworkSpec>>) {
    let source = Source { name: stack.to_owned(), text: text.as_bytes().to_vec() };
    let project = swarm_compose::load(vec![source], Path::new(CLIENT), host, Dialect::Stack, true);
    let deployed = project.unwrap().stack(stack, host).unwrap();
    let services = deployed.services.iter().map(|service| {
        let mut spec = valid(service.bind(ids).unwrap());
        // A written file leaves out a `rollback_config` that has only defaults.
        spec.rollback.get_or_insert_default();
        let TaskRuntime::Container(container) = &mut spec.task.runtime else {
            panic!("no container")
        };
        // Docker leaves it out on Linux.
        container.mounts.iter_mut().for_each(|mount| mount.consistency = Default::default());
        spec
    });
    let networks = deployed.networks.into_iter().map(|network| match network {
        Declared::Own(spec) => Declared::Own(valid(spec)),
        Declared::External(name) => Declared::External(name),
    });
    let mut networks: Vec<_> = networks.collect();
    networks.sort_by_key(|network| format!("{network:?}"));
    (services.collect(), networks)
}

#[test]
fn a_file_that_docker_deployed_is_written_again() {
    let import = import();
    let files = import.files();
    let stacks: Vec<&str> = files.iter().map(|file| file.stack.as_str()).collect();
    assert_eq!((stacks, &import.warnings[..]), (vec!["keys", "shop", "standalone"], &[][..]));

    for (file, original) in
        [(&files[0], format!("{CLIENT}/keys.yml")), (&files[1], format!("{FIXTURES}/shop.yml"))]
    {
        let original = std::fs::read_to_string(original).unwrap();
        let configs = ConfigFiles(&import.objects.configs);
        let (services, networks) = deployed(&file.stack, &file.text, &configs, &import.ids);
        let expected = deployed(&file.stack, &original, &Files, &import.ids);
        for (service, expected) in services.iter().zip(&expected.0) {
            assert_eq!(service, expected, "{}", file.text);
        }
        assert_eq!(services.len(), expected.0.len());
        assert_eq!(networks, expected.1, "{}", file.text);
        assert_eq!(file.warnings, [""; 0], "{}", file.text);
    }
}

#[test]
fn settings_lost_in_compose_file_are_reported() {
    let import = import();
    let files = import.files();

    let lone = "service standalone_lone: ";
    let expected = [
        "ContainerSpec.DNSConfig.Options is lost: [\"ndots:1\"]",
        "ContainerSpec.Groups is lost: [\"10\"]",
        "ContainerSpec.Mounts.BindOptions.NonRecursive is lost: true",
    ];
    assert_eq!(files[2].warnings, expected.map(|line| format!("{lone}{line}")));
    // Ids of nodes are others here.
    assert!(files[2].text.contains("node.hostname==vm1"), "{}", files[2].text);
}

#[test]
fn volumes_are_found_on_the_nodes_of_their_tasks() {
    let answers = answers();
    let found = volumes(&answers);

    // No task of these has started.
    assert_eq!(Vec::from_iter(import().volume_names("keys")), ["keys_data", "outside"]);
    let found = found.iter().map(|it| {
        (it.name.as_str(), it.node.hostname.as_str(), it.services.len(), it.stack.as_str())
    });
    assert_eq!(
        found.collect::<Vec<_>>(),
        [("files", "vm1", 1, ""), ("shop_data", "vm1", 1, "shop")]
    );
}

/// A service of `stack` that is attached to `network`.
fn service_on(stack: &str, network: &str) -> Value {
    let labels = json!({ "com.docker.stack.namespace": stack });
    let container = json!({ "Image": "web:1" });
    let template = json!({ "ContainerSpec": container, "Networks": [{ "Target": network }] });
    let mode = json!({ "Replicated": { "Replicas": 3 } });
    let name = format!("{stack}_web");
    json!({ "Spec": { "Name": name, "Labels": labels, "Mode": mode, "TaskTemplate": template } })
}

#[test]
fn a_stack_is_deployed_after_those_whose_networks_it_uses() {
    let own = "7rdd7xzqm1afp5ilhuenavhn7";
    let shared = "8mw8i83g5vmznom9cx7bh8gt3";
    let network = |id: &str, stack: &str| {
        let labels = json!({ "com.docker.stack.namespace": stack });
        json!({ "Name": format!("{stack}_net"), "Id": id, "Scope": "swarm", "Labels": labels })
    };
    let answers = Answers {
        networks: json!([network(own, "blog"), network(shared, "proxy")]),
        services: json!([
            service_on("api", shared),
            service_on("blog", own),
            service_on("proxy", shared)
        ]),
        ..Answers::default()
    };

    let files = Import::read(&answers).files();

    assert_eq!(files.iter().map(|it| &it.stack).collect::<Vec<_>>(), ["blog", "proxy", "api"]);
}

#[test]
fn a_service_that_an_import_stopped_is_read_as_it_was() {
    let mut service = service_on("shop", "bridge");
    service["PreviousSpec"] = service["Spec"].clone();
    service["Spec"]["Mode"] = json!({ "Replicated": { "Replicas": 0 } });
    let replicas = |service: &Value| {
        let answers = Answers { services: json!([service]), ..Answers::default() };
        Import::read(&answers).objects.services[0].mode
    };
    assert_eq!(replicas(&service), ServiceMode::Replicated { replicas: 0 });

    service["Spec"]["Labels"][STOPPED_LABEL] = json!("");

    assert_eq!(replicas(&service), ServiceMode::Replicated { replicas: 3 });
}

#[test]
fn answers_of_any_shape_are_read() {
    for odd in
        [json!(null), json!("x"), json!([1, "x", {"Spec": 3}, {"Spec": {"TaskTemplate": "x"}}])]
    {
        let answers = Answers {
            services: odd.clone(),
            networks: odd.clone(),
            secrets: odd.clone(),
            configs: odd.clone(),
            nodes: odd.clone(),
            tasks: odd,
        };
        assert_eq!(volumes(&answers), []);
        let _ = Import::read(&answers).files();
    }
}

#[test]
fn unreadable_field_of_an_object_is_an_error() {
    answers().check().unwrap();
    let services = json!([{ "Spec": { "Name": "db", "Labels": 3 } }]);
    let tasks = json!([{ "ID": "t1", "Slot": "x" }]);
    let nodes = json!([{ "Description": null }, { "ID": "n2", "Status": { "Addr": 1 } }]);
    let networks = json!([{ "Id": "a1", "Name": "back", "Ingress": "x" }]);
    for (odd, object, field) in [
        (Answers { services, ..Answers::default() }, "service db", "Labels"),
        (Answers { tasks, ..Answers::default() }, "task t1", "Slot"),
        (Answers { nodes, ..Answers::default() }, "node n2", "Addr"),
        (Answers { networks, ..Answers::default() }, "network back", "Ingress"),
    ] {
        let error = format!("{:#}", odd.check().unwrap_err());
        assert!(error.contains(object) && error.contains(field), "{error}");
    }
}
