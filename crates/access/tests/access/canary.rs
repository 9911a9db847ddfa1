//! Plants a marker in every text of every answer, and searches what is left for a viewer.

use std::collections::{BTreeSet, HashMap};

use prost::Message;
use prost_reflect::{
    DescriptorPool, DynamicMessage, FieldDescriptor, Kind, MapKey, MessageDescriptor, Value,
};
use serde_json::json;
use swarm_access::{CALLS, Call, Caller, Context, call};
use swarm_proto::v1;
use swarm_types::spec::cluster::ClusterSpec;
use swarm_types::{ContainerPrincipal, Principal, Role};

use crate::world::{PASSWORD, ann, user};

/// Fields that are known to carry passwords. `list.txt` doesn't produce this list, so that an edit there
/// cannot open one of them unnoticed.
const SECRET: [&str; 33] = [
    "Annotations.labels",
    "BackupConfig.repository",
    "ConfigSpec.data",
    "ContainerHealth.Probe.output",
    "ContainerNetwork.driver_options",
    "ContainerSpec.args",
    "ContainerSpec.command",
    "ContainerSpec.env",
    "ContainerSpec.labels",
    "CredentialSpec.file",
    "Driver.options",
    "ExternalCa.options",
    "ExternalCa.url",
    "Fault.output",
    "ForwardAuth.path",
    "HealthConfig.test",
    "HostOptions.annotations",
    "HttpsConfig.acme_server",
    "Image.labels",
    "InspectImageResponse.document",
    "LocalEvent.attributes",
    "LocalVolume.labels",
    "LocalVolume.options",
    "Network.driver_options",
    "NetworkAttachmentConfig.driver_options",
    "ReadinessCheck.command",
    "RestorePoint.backup",
    "RouteOptions.headers",
    "Sensitive.value",
    "TaskRuntime.Generic.payload",
    "VolumeOptions.labels",
    "VolumePolicy.before",
    "WaitResponse.error",
];

/// Enough for each variant of each `oneof`, also of nested ones.
const ROUNDS: usize = 24;

/// Fills messages. The marker of a field is its name, as in `«Fault.output»`.
struct Planter {
    pool: DescriptorPool,
    /// How often each `oneof` and enum was filled. Their variants take turns.
    turns: HashMap<String, usize>,
    /// The messages that contain the current one.
    path: Vec<String>,
}

impl Planter {
    fn new() -> Self {
        let pool = DescriptorPool::decode(swarm_proto::DESCRIPTORS).unwrap();
        Self { pool, turns: HashMap::new(), path: Vec::new() }
    }

    fn answer(&mut self, call: &str) -> Vec<u8> {
        let (service, method) = call.split_once('/').unwrap();
        let service = self.pool.get_service_by_name(&format!("swarm.v1.{service}")).unwrap();
        let method = service.methods().find(|it| it.name() == method).unwrap();
        self.message(&method.output()).encode_to_vec()
    }

    fn next<T>(&mut self, name: &str, variants: impl Iterator<Item = T>) -> T {
        let mut variants = Vec::from_iter(variants);
        let turn = self.turns.entry(name.to_owned()).or_default();
        *turn += 1;
        variants.swap_remove(*turn % variants.len())
    }

    fn message(&mut self, schema: &MessageDescriptor) -> DynamicMessage {
        let mut message = DynamicMessage::new(schema.clone());
        // A fault gets one cause.
        if self.path.iter().filter(|it| *it == schema.name()).count() > 1 {
            return message;
        }
        self.path.push(schema.name().to_owned());
        let mut fields =
            Vec::from_iter(schema.fields().filter(|it| it.containing_oneof().is_none()));
        fields.extend(schema.oneofs().map(|it| self.next(it.full_name(), it.fields())));
        for field in fields {
            message.set_field(&field, self.field(&field));
        }
        self.path.pop();
        message
    }

    fn field(&mut self, field: &FieldDescriptor) -> Value {
        let name = field.full_name().trim_start_matches("swarm.v1.");
        // The values of a node's labels are shown.
        let is_of_node = self.path.ends_with(&["NodeSpec".to_owned(), "Annotations".to_owned()]);
        let name = if is_of_node { "NodeSpec.annotations" } else { name };
        match field.kind() {
            Kind::Message(entry) if field.is_map() => {
                let key = entry.map_entry_key_field().kind();
                let value = self.value(name, &entry.map_entry_value_field().kind());
                Value::Map([(MapKey::default_value(&key), value)].into())
            }
            kind if field.is_list() => Value::List(vec![self.value(name, &kind)]),
            kind => self.value(name, &kind),
        }
    }

    fn value(&mut self, name: &str, kind: &Kind) -> Value {
        let marker = format!("«{name}»");
        match (name, kind) {
            ("ContainerSpec.env", _) => Value::String(format!("KEY={marker}")),
            ("InspectImageResponse.document", _) => Value::Bytes(image(&marker).into()),
            ("HistoryEntry.after" | "PastChange.before", _) => {
                let record = self.pool.get_message_by_name("swarm.v1.Record").unwrap();
                Value::Bytes(self.message(&record).encode_to_vec().into())
            }
            (_, Kind::String) => Value::String(marker),
            (_, Kind::Bytes) => Value::Bytes(marker.into()),
            (_, Kind::Message(inner)) => Value::Message(self.message(inner)),
            (_, Kind::Enum(all)) => Value::EnumNumber(self.next(name, all.values()).number()),
            _ => Value::default_value(kind),
        }
    }
}

/// Go's decoder ignores the case of names, so `env` counts too.
fn image(marker: &str) -> String {
    let env = [format!("KEY={marker}"), format!("KEY: {marker}"), format!("KEY: {marker}==")];
    let config = json!({
        "Env": env, "env": env, "Cmd": [marker], "Entrypoint": [marker], "Shell": [marker],
        "OnBuild": [marker], "Labels": {"url": marker}, "User": "«user of the image»",
        "Healthcheck": {"Test": ["CMD-SHELL", marker]},
    });
    let history = json!([{"created_by": marker}]);
    json!({"config": config, "container_config": config, "history": history, "comment": marker})
        .to_string()
}

fn markers(message: &[u8]) -> BTreeSet<String> {
    let text = String::from_utf8_lossy(message);
    text.split('«').filter_map(|it| Some(it.split_once('»')?.0.to_owned())).collect()
}

/// The markers that an admin gets from the call, and those that the caller gets.
fn search(planter: &mut Planter, caller: &Caller, call: &Call) -> [BTreeSet<String>; 2] {
    let cx = Context { caller, state: None, local_task: &|_| None };
    let mut planted = BTreeSet::new();
    let mut found = BTreeSet::new();
    for _ in 0..ROUNDS {
        let whole = planter.answer(call.name);
        planted.extend(markers(&whole));
        found.extend(markers(&call.pass_answer(&cx, &whole).ok().flatten().unwrap_or_default()));
    }
    [planted, found]
}

fn calls_of_viewers() -> impl Iterator<Item = &'static Call> {
    CALLS.iter().filter(|call| call.role == Role::Viewer)
}

fn secrets_among(markers: &BTreeSet<String>) -> Vec<&'static str> {
    SECRET.into_iter().filter(|it| markers.contains(*it)).collect()
}

#[test]
fn no_call_shows_a_viewer_a_field_that_carries_secrets() {
    let mut planter = Planter::new();
    let viewer = user(Role::Viewer, &["*"]);
    let mut all_planted = BTreeSet::new();
    let mut all_found = BTreeSet::new();

    // Also without the filter for objects, which drops some planted ones as invalid.
    for call in calls_of_viewers().flat_map(|call| [*call, Call { answer: None, ..*call }]) {
        let [planted, found] = search(&mut planter, &viewer, &call);

        // The session of the page is the caller's own.
        let own: &[&str] =
            if call.name == "NodeLocal/OpenPage" { &["Sensitive.value"] } else { &[] };
        assert_eq!(secrets_among(&found), own, "{}", call.name);
        assert!(call.filters_answers(&viewer), "{}", call.name);
        let has_harmless_text = planted.len() > secrets_among(&planted).len();
        assert!(call.answer.is_some() || !has_harmless_text || !found.is_empty(), "{}", call.name);
        all_planted.extend(planted);
        all_found.extend(found);
    }

    assert_eq!(secrets_among(&all_planted), SECRET);
    for shown in [
        "ContainerSpec.image",
        "Fault.text",
        "LogLine.data",
        "NodeSpec.annotations",
        "user of the image",
    ] {
        assert!(all_found.contains(shown), "{shown}");
    }
}

#[test]
fn deployer_gets_no_secrets_of_objects_that_it_does_not_deploy() {
    let mut planter = Planter::new();
    // The other calls check their requests, and are about the caller's own tasks.
    for call in calls_of_viewers().filter(|call| call.answer.is_some()) {
        let [_, found] = search(&mut planter, &ann(), call);

        assert_eq!(secrets_among(&found), [""; 0], "{}", call.name);
    }
}

#[test]
fn call_that_is_opened_to_viewers_shows_nothing_until_its_fields_are_listed() {
    let opened = Call { role: Role::Viewer, ..*call("/swarm.v1.Control/GetJoinToken") };

    let [planted, found] = search(&mut Planter::new(), &user(Role::Viewer, &["*"]), &opened);

    assert!(!planted.is_empty() && found.is_empty(), "{found:?} of {planted:?}");
}

#[test]
fn users_get_the_values_of_listed_labels_and_tools_also_those_of_other_programs() {
    let viewer = user(Role::Viewer, &["*"]);
    let tool = ContainerPrincipal { name: "traefik".to_owned(), rights: viewer.rights.clone() };
    let tool = Caller { principal: Principal::Container(Box::new(tool)), ..viewer.clone() };
    for (key, for_user, for_tool) in [
        ("com.docker.stack.namespace", PASSWORD, PASSWORD),
        ("swarm.https", PASSWORD, PASSWORD),
        ("traefik.http.middlewares.login.basicauth.users", "<hidden>", PASSWORD),
        ("swarm.backup.before", "<hidden>", "<hidden>"),
        ("swarm.readiness.command", "<hidden>", "<hidden>"),
        ("swarm.not-invented-yet", "<hidden>", "<hidden>"),
    ] {
        let labels = [(key.to_owned(), PASSWORD.to_owned())].into();
        let images = vec![v1::Image { labels, ..Default::default() }];
        let whole = v1::ListImagesResponse { images }.encode_to_vec();

        for (caller, expected) in [(&viewer, for_user), (&tool, for_tool)] {
            let cx = Context { caller, state: None, local_task: &|_| None };
            let passed = call("/swarm.v1.Images/List").pass_answer(&cx, &whole).unwrap().unwrap();

            let passed = v1::ListImagesResponse::decode(passed.as_slice()).unwrap();
            assert_eq!(passed.images[0].labels[key], expected, "{key} for {caller}");
        }
    }
}

#[test]
fn client_can_decode_the_settings_that_a_viewer_gets() {
    let spec = Some(v1::ClusterSpec::from(&ClusterSpec::default()));
    let cluster = Some(v1::ClusterView { spec, ..Default::default() });
    let whole = v1::GetClusterResponse { cluster, ..Default::default() }.encode_to_vec();
    let cx = Context { caller: &user(Role::Viewer, &["*"]), state: None, local_task: &|_| None };

    let passed = call("/swarm.v1.Control/GetCluster").pass_answer(&cx, &whole).unwrap().unwrap();

    let passed = v1::GetClusterResponse::decode(passed.as_slice()).unwrap();
    ClusterSpec::try_from(passed.cluster.unwrap().spec.unwrap()).unwrap();
}
