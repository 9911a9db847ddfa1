//! What is left of the list of problems.

use prost::Message;
use swarm_access::{Context, call};
use swarm_proto::field;
use swarm_proto::v1::{self, ProblemKind};
use swarm_types::Role;
use swarm_types::fault::{JobFault, OperationFault, Output, ProtectionFault, TaskFault};

use crate::world::{PASSWORD, user};

#[test]
fn problems_lack_other_stacks_and_for_viewers_the_output_of_health_checks() {
    let problem = |key: &str, kind: ProblemKind, stack: &str, text: String| v1::Problem {
        key: key.to_owned(),
        kind: kind.into(),
        stack: stack.to_owned(),
        text,
        ..v1::Problem::default()
    };
    let mut problems = vec![
        problem("node", ProblemKind::NodeDown, "", "down".to_owned()),
        problem("check", ProblemKind::Unhealthy, "shop", format!("is unhealthy: {PASSWORD}")),
        problem("loop", ProblemKind::CrashLoop, "shop", format!("loop: {PASSWORD}")),
        problem("blog", ProblemKind::CrashLoop, "blog", "blog".to_owned()),
        problem("plain", ProblemKind::ContainerCrashLoop, "", "container blog".to_owned()),
        problem("backup", ProblemKind::ClusterBackup, "", "s3:blog".to_owned()),
    ];
    let check =
        TaskFault::Unhealthy { exit_code: None, output: Output(PASSWORD.to_owned()), access: None };
    problems[1..3].iter_mut().for_each(|it| it.fault = Some(field::put_fault(&check)));
    let action = "with the volume blog_data".to_owned();
    problems[0].remedies = vec![v1::Remedy { action, ..v1::Remedy::default() }];
    problems[2].cause = Some("blog".to_owned());
    let whole = v1::ListProblemsResponse { problems }.encode_to_vec();
    let call = call("/swarm.v1.Control/ListProblems");

    for (role, outputs) in [(Role::Viewer, 0), (Role::Deployer, 4)] {
        let caller = user(role, &["shop"]);
        let context = Context { caller: &caller, state: None, local_task: &|_| None };
        let passed = call.pass_answer(&context, &whole).unwrap().unwrap();

        let left = v1::ListProblemsResponse::decode(passed.as_slice()).unwrap().problems;
        assert_eq!(
            Vec::from_iter(left.iter().map(|it| it.key.as_str())),
            ["node", "check", "loop"]
        );
        let text = format!("{left:?}");
        assert!(!text.contains("blog") && text.matches(PASSWORD).count() == outputs, "{text}");
    }
}

/// What a caller of the stack `shop` gets of an answer.
fn answer<T: Message + Default>(name: &str, role: Role, whole: &T) -> T {
    let caller = user(role, &["shop"]);
    let context = Context { caller: &caller, state: None, local_task: &|_| None };
    let call = call(&format!("/swarm.v1.Control/{name}"));
    let passed = call.pass_answer(&context, &whole.encode_to_vec()).expect("it is allowed");
    T::decode(passed.expect("it is passed on").as_slice()).expect("it is valid")
}

#[test]
fn viewers_get_the_code_of_a_failed_backup_hook_but_not_its_output() {
    let output = Output(format!("login {PASSWORD} refused"));
    let hook =
        OperationFault::from(JobFault::HookFailed { volume: "pg".into(), exit_code: 1, output });
    let failed = ProtectionFault::Failed {
        volume: "pg".into(),
        operation: "backup".into(),
        age: std::time::Duration::ZERO,
        cause: Box::new(hook.clone()),
    };
    let problem = |text: String| v1::Problem {
        kind: ProblemKind::Backup.into(),
        stack: "shop".into(),
        text,
        fault: Some(field::put_fault(&failed)),
        ..v1::Problem::default()
    };
    let problems = vec![problem(format!("{failed}; overdue")), problem(format!("cut {PASSWORD}"))];
    let problems = v1::ListProblemsResponse { problems };
    let outcome =
        v1::OperationOutcome { fault: Some(field::put_fault(&hook)), ..Default::default() };
    let activity = v1::VolumeActivity { outcomes: vec![outcome], ..Default::default() };
    let volume =
        v1::Volume { stack: "shop".into(), activity: Some(activity), ..Default::default() };
    let faults = vec![field::put_fault(&failed)];
    let listed = v1::ListedVolume { volume: Some(volume), faults, ..Default::default() };
    let volumes = v1::ListVolumesResponse { volumes: vec![listed], ..Default::default() };

    for (role, sees_output) in [(Role::Viewer, false), (Role::Deployer, true)] {
        let problems = answer("ListProblems", role, &problems);
        let volumes = answer("ListVolumes", role, &volumes);

        for text in [format!("{problems:?}"), format!("{volumes:?}")] {
            assert!(text.contains("backup_hook_failed"), "{text}");
            assert_eq!(text.contains(PASSWORD), sees_output, "{text}");
        }
        assert!(problems.problems[0].text.ends_with("; overdue"));
    }
}
