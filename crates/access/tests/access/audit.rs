//! What the audit log says about requests.

use prost::Message;
use swarm_access::{Audit, CALLS, Names, Subject, call};
use swarm_proto::{field, v1};
use swarm_types::TaskId;
use swarm_types::spec::container::ContainerSpec;
use swarm_types::spec::task::{TaskRuntime, TaskSpec};

const SECRET: &str = "hunter2";

fn describe(name: &str, encoded: &[u8]) -> Subject {
    let Audit::Described(describe) = call(&format!("/swarm.v1.{name}")).audit else {
        panic!("{name} names no object");
    };
    describe(&Names { state: None, local_container: &|_| Some("web.1".to_owned()) }, encoded)
}

fn subject(object: &str, detail: &str) -> Subject {
    Subject { object: object.to_owned(), detail: detail.to_owned(), ..Subject::default() }
}

#[test]
fn exec_names_task_and_program_but_no_argument_or_variable() {
    let cases: [(&[&str], &str); 5] = [
        (&["/usr/bin/mysql", "-phunter2"], "/usr/bin/mysql"),
        (&["mysql -phunter2"], "mysql"),
        (&["PASSWORD=hunter2", "psql"], "PASSWORD"),
        (&["postgres://ann:hunter2@db"], "postgres"),
        (&["-phunter2"], ""),
    ];
    for (args, program) in cases {
        let start = v1::ExecStart {
            task: field::put_id(TaskId::MIN),
            args: args.iter().map(ToString::to_string).collect(),
            env: vec![format!("PASSWORD={SECRET}")],
            ..Default::default()
        };
        let request = v1::ExecRequest { part: Some(v1::exec_request::Part::Start(start)) };

        assert_eq!(describe("Tasks/Exec", &request.encode_to_vec()), subject("web.1", program));
    }
}

#[test]
fn new_container_names_image_and_program_but_no_argument_or_variable() {
    let container = v1::ContainerSpec {
        image: "mysql:8".into(),
        command: vec!["mysql".into(), SECRET.into()],
        args: vec![SECRET.into()],
        env: vec![format!("PASSWORD={SECRET}")],
        ..Default::default()
    };
    let runtime = Some(v1::task_runtime::Runtime::Container(Box::new(container)));
    let spec =
        Some(v1::TaskSpec { runtime: Some(v1::TaskRuntime { runtime }), ..Default::default() });
    let settings = Some(v1::ContainerSettings { name: "db".into(), spec, ..Default::default() });
    let request = v1::CreateContainerRequest { settings, ..Default::default() }.encode_to_vec();

    assert_eq!(describe("Containers/Create", &request), subject("db", "mysql:8, mysql"));
}

#[test]
fn image_loses_a_login_and_keeps_its_digest() {
    for (reference, expected) in [
        ("ann:hunter2@host/web@sha256:01", "host/web@sha256:01"),
        ("https://ann:hunter@2@host", "host"),
        ("web:1", "web:1"),
    ] {
        let request = v1::PullRequest { reference: reference.into(), ..Default::default() };

        assert_eq!(describe("Images/Pull", &request.encode_to_vec()), subject(expected, ""));
    }
}

#[test]
fn copy_names_task_and_path() {
    let path = Some("/run/secrets/pw".to_owned());
    let request = v1::ReadFilesRequest { container: field::put_id(TaskId::MIN), path };

    let found = describe("Files/Read", &request.encode_to_vec());

    assert_eq!(found, subject("web.1", "/run/secrets/pw"));
}

#[test]
fn damaged_request_still_gets_an_entry() {
    for call in CALLS.iter().filter(|it| matches!(it.audit, Audit::Described(_))) {
        assert_eq!(describe(call.name, &[0xff]), Subject::default(), "{}", call.name);
    }
}

#[test]
fn new_container_names_its_host_access_without_values() {
    let container = ContainerSpec {
        image: "mysql:8".into(),
        privileged: true,
        userns_mode: "host".into(),
        ..ContainerSpec::default()
    };
    let task =
        TaskSpec { runtime: TaskRuntime::Container(Box::new(container)), ..TaskSpec::default() };
    let spec = Some((&task).into());
    let settings = Some(v1::ContainerSettings { name: "db".into(), spec, ..Default::default() });
    let request = v1::CreateContainerRequest { settings, ..Default::default() }.encode_to_vec();

    let expected = subject("db", "mysql:8, host access: privileged userns_mode");
    assert_eq!(describe("Containers/Create", &request), expected);
}
