//! After the largest spec that is admitted, the cluster still serves other stacks.
//!
//! The fields come from the protocol's description, so the test also walks a field that is added later.

use node_test::until;
use prost_reflect::{
    DescriptorPool, DynamicMessage, FieldDescriptor, Kind, MapKey, MessageDescriptor, Value,
};
use swarm_client::Client;
use swarm_planner::admit_spec;
use swarm_proto::v1;
use swarm_types::IdSource;
use swarm_types::spec::service::ServiceSpec;

use crate::workers::joined;

/// More than any bound, and more than a message of gRPC has by default.
const HUGE: usize = 5 << 20;
/// A service with an item in each list, from which the test makes further items.
const BASE: &str = "service create -d --name base --replicas 0 --stop-signal KILL --hostname h --user 0 \
    --restart-condition none --workdir /w --label l=v --container-label l=v --env E=v --group 1 \
    --network name=net,alias=a --publish 1000:80 --constraint node.labels.a!=b \
    --placement-pref spread=node.labels.a --secret key --config file --host h:192.0.2.1 \
    --dns 192.0.2.1 --dns-search d --dns-option o --health-cmd true --entrypoint sh \
    --mount type=volume,src=data,dst=/v,volume-label=l=v busybox:test -c";

/// The paths of all texts, lists and maps.
fn paths(message: &MessageDescriptor) -> Vec<Vec<FieldDescriptor>> {
    let below = |field: FieldDescriptor| {
        let mut tails = match field.kind() {
            Kind::Message(inner) if !field.is_map() => paths(&inner),
            _ => Vec::new(),
        };
        let grows =
            field.is_list() || field.is_map() || matches!(field.kind(), Kind::String | Kind::Bytes);
        tails.extend(grows.then(Vec::new));
        tails.into_iter().map(move |tail| [vec![field.clone()], tail].concat())
    };
    message.fields().flat_map(below).collect()
}

/// The value at a path that leads through the first item of each list.
fn at<'m>(message: &'m mut DynamicMessage, path: &[FieldDescriptor]) -> &'m mut Value {
    let mut value = message.get_field_mut(&path[0]);
    if let Value::List(items) = value
        && items.is_empty()
    {
        items.push(Value::default_value(&path[0].kind()));
    }
    if path.len() == 1 {
        return value;
    }
    if let Value::List(items) = value {
        value = &mut items[0];
    }
    at(value.as_message_mut().unwrap(), &path[1..])
}

fn lengthen(value: &mut Value, bytes: usize) {
    match value {
        Value::String(text) => text.push_str(&"x".repeat(bytes)),
        Value::Bytes(data) => *data = vec![b'x'; bytes].into(),
        Value::List(items) => lengthen(&mut items[0], bytes),
        Value::Map(map) => {
            _ = map.insert(MapKey::String("long".into()), Value::String("x".repeat(bytes)))
        }
        _ => {}
    }
}

fn multiply(value: &mut Value, count: usize) {
    let count = 1..u32::try_from(count.min(20_000)).unwrap();
    match value {
        Value::List(items) => count.for_each(|n| items.push(numbered(items[0].clone(), n))),
        Value::Map(map) => {
            map.extend(count.map(|n| (MapKey::String(format!("k{n}")), Value::String("v".into()))))
        }
        _ => {}
    }
}

/// Ports and targets must differ between the items of a list.
fn numbered(mut item: Value, n: u32) -> Value {
    for (field, value) in item.as_message_mut().into_iter().flat_map(DynamicMessage::fields_mut) {
        match (field.name(), value) {
            ("published", Value::U32(port)) => *port += 10_000 + n,
            ("target", Value::String(path)) => path.push_str(&n.to_string()),
            ("target", Value::Message(file)) => {
                _ = file.try_set_field_by_name("name", Value::String(format!("f{n}")))
            }
            _ => {}
        }
    }
    item
}

/// The spec after admission, which replaces the fields that labels set.
fn stored(mut spec: ServiceSpec) -> Option<ServiceSpec> {
    admit_spec(&mut spec, &mut IdSource::seeded(1)).ok().map(|_| spec)
}

/// For each field and each way to grow, the largest spec that passes the checks of a single spec.
fn largest(base: &ServiceSpec) -> Vec<(String, ServiceSpec)> {
    let pool = DescriptorPool::decode(swarm_proto::SPEC_DESCRIPTORS).unwrap();
    let descriptor = pool.get_message_by_name("swarm.v1.ServiceSpec").unwrap();
    let mut message = DynamicMessage::new(descriptor.clone());
    message.transcode_from(&v1::ServiceSpec::from(base)).unwrap();
    let mut found = Vec::new();
    for path in paths(&descriptor) {
        let name = Vec::from_iter(path.iter().map(FieldDescriptor::name)).join(".");
        for grow in [lengthen, multiply] {
            let admitted = |size| {
                let mut message = message.clone();
                grow(at(&mut message, &path), size);
                let spec =
                    ServiceSpec::try_from(message.transcode_to::<v1::ServiceSpec>().ok()?).ok()?;
                stored(spec.clone()).map(|_| spec)
            };
            let [small, larger] = [2, 3].map(|size| admitted(size).and_then(stored));
            if small.is_none() || small == larger {
                continue;
            }
            assert!(admitted(HUGE).is_none(), "{name} has no bound");
            let top = (1..).map(|bit| 1 << bit).find(|size| admitted(*size).is_none()).unwrap();
            let size = top / 2
                + Vec::from_iter(top / 2..top).partition_point(|it| admitted(*it).is_some())
                - 1;
            found.push((format!("{name} at {size}"), admitted(size).unwrap()));
        }
    }
    found
}

#[test]
#[ignore = "needs root"]
fn cluster_serves_other_stacks_after_the_largest_spec_of_each_field() {
    let (manager, worker, _) = joined();
    let swarm =
        |line: &str| manager.swarm(&Vec::from_iter(line.split_whitespace())).ok().to_owned();
    let file = manager.dir().join("compose.yaml").display().to_string();
    let deploy_other = |release: &str| {
        let deploy = "deploy: {mode: global, update_config: {monitor: 1ms, parallelism: 0}}";
        let web =
            format!("image: 'busybox:test', command: [sleep, '9999'], stop_signal: KILL, {deploy}");
        std::fs::write(&file, format!("services: {{web: {{{web}, hostname: {release}}}}}"))
            .unwrap();
        swarm(&format!("stack deploy --progress-deadline 120s -c {file} other"));
    };
    deploy_other("before");
    swarm("network create --driver overlay net");
    swarm(&format!("secret create key {file}"));
    swarm(&format!("config create file {file}"));
    let _ = manager.swarm(&Vec::from_iter(BASE.split_whitespace().chain(["sleep 9999"]))).ok();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let client = runtime.block_on(async { Client::unix(&manager.socket()) });
    let base = runtime.block_on(client.service("base", swarm_client::Consistency::Linearizable));
    let base = ServiceSpec { mode: Default::default(), ..base.unwrap().value.spec };
    swarm("service rm base");

    let mut names = Vec::new();
    for (number, (field, mut spec)) in (2000..).zip(largest(&base)) {
        spec.annotations.name.replace_range(..4, &number.to_string());
        spec.endpoint.ports[0].published = number;
        let created = runtime.block_on(client.create_service(&spec));
        eprintln!(
            "{field}: {:.200}",
            created.as_ref().map_or_else(ToString::to_string, |_| "created".into())
        );
        names.extend(created.ok().map(|_| spec.annotations.name));
    }

    assert!(names.len() >= 30, "only {} specs were admitted", names.len());
    deploy_other("beside");
    for node in [&manager, &worker] {
        node.kill_daemon();
        node.start_daemon();
    }
    until("both nodes are ready", || {
        let nodes = manager.swarm(&["node", "ls"]).to_string();
        if nodes.matches("Ready").count() == 2 { Ok(()) } else { Err(nodes) }
    });
    deploy_other("restarted");
    swarm(&format!("service rm {}", names.join(" ")));
    deploy_other("after");
    until("only the other stack runs", || {
        testkit::wanted([&manager, &worker].map(|it| it.processes().len()), |it| *it == [1, 1])
    });
}
