//! What is left of the list of problems.

use prost::Message;
use swarm_access::{Context, call};
use swarm_proto::v1::{self, ProblemKind};
use swarm_types::Role;
use swarm_types::object::task::UNHEALTHY;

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
        problem("loop", ProblemKind::CrashLoop, "shop", format!("loop: {UNHEALTHY}: {PASSWORD}")),
        problem("blog", ProblemKind::CrashLoop, "blog", "blog".to_owned()),
        problem("backup", ProblemKind::ClusterBackup, "", "s3:blog".to_owned()),
    ];
    "with the volume blog_data".clone_into(&mut problems[0].advice);
    problems[2].cause = Some("blog".to_owned());
    let whole = v1::ListProblemsResponse { problems }.encode_to_vec();
    let filter = call("/swarm.v1.Control/ListProblems").answer.unwrap();

    for (role, outputs) in [(Role::Viewer, 0), (Role::Deployer, 2)] {
        let caller = user(role, &["shop"]);
        let context = Context { caller: &caller, state: None, local_task: &|_| None };
        let passed = filter(&context, &whole).unwrap().unwrap();

        let left = v1::ListProblemsResponse::decode(passed.as_slice()).unwrap().problems;
        assert_eq!(
            Vec::from_iter(left.iter().map(|it| it.key.as_str())),
            ["node", "check", "loop"]
        );
        let text = format!("{left:?}");
        assert!(!text.contains("blog") && text.matches(PASSWORD).count() == outputs, "{text}");
    }
}
