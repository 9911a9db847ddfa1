use std::path::Path;

use swarm_types::provenance::BUILD_LABEL;

use super::*;

const DIGEST: &str = "sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

fn platform(os: &str, architecture: &str) -> Platform {
    Platform { os: os.to_owned(), architecture: architecture.to_owned() }
}

/// A service of a stack. `typed` is the image in the compose file.
fn spec(image: &str, typed: &str) -> ServiceSpec {
    let mut spec = ServiceSpec::default();
    spec.annotations.labels.insert(IMAGE_LABEL.to_owned(), typed.to_owned());
    set(&mut spec, image.to_owned(), Vec::new());
    spec
}

#[test]
fn pin_appends_digest_after_tag() {
    for (typed, expected) in [
        ("web", format!("web:latest@{DIGEST}")),
        ("docker.io/library/web:1", format!("web:1@{DIGEST}")),
        ("r.io:5000/web:1", format!("r.io:5000/web:1@{DIGEST}")),
        (&format!("web@{}", DIGEST.replace('0', "1")), format!("web@{}", DIGEST.replace('0', "1"))),
    ] {
        assert_eq!(pinned(&typed.parse().unwrap(), DIGEST), expected);
    }
}

#[test]
fn platforms_are_those_that_nodes_can_be_compared_with() {
    let listed = [
        platform("linux", "amd64"),
        platform("unknown", "unknown"),
        platform("linux", "arm"),
        platform("linux", "arm"),
        platform("linux", "amd64"),
    ];

    let platforms = schedulable(listed.to_vec());

    assert_eq!(platforms, [platform("linux", "amd64"), platform("linux", "")]);
}

#[test]
fn pin_rejects_missing_image_but_tolerates_failed_lookup() {
    let image = "app:1.4.O".parse().unwrap();
    let resolved = |code| not_resolved(&ServiceSpec::default(), &image, &Status::new(code, "why"));

    let refused = resolved(Code::NotFound).unwrap_err().to_string();
    assert!(refused.contains("app:1.4.O: why; no node has it either: check its name"), "{refused}");
    for code in [Code::Unavailable, Code::Unauthenticated, Code::PermissionDenied] {
        assert!(resolved(code).unwrap().ends_with("(why)"));
    }
}

#[test]
fn pin_rejects_a_tag_that_the_nodes_would_not_get() {
    let mut with_login = spec("app:1", "app:1");
    container(&mut with_login).unwrap().pull.registry_auth = Sensitive::new(b"login".to_vec());
    let exact = format!("app@{DIGEST}");
    for (image, code, is_refused) in [
        ("app:1", Code::PermissionDenied, true),
        ("app:1", Code::ResourceExhausted, true),
        ("app:1", Code::Unavailable, false),
        (&exact, Code::PermissionDenied, false),
        (&exact, Code::ResourceExhausted, false),
    ] {
        let result = not_resolved(&with_login, &image.parse().unwrap(), &Status::new(code, "why"));

        assert_eq!(result.is_err(), is_refused, "{image} {code:?}");
        assert!(result.unwrap_or_else(|it| it.to_string()).contains("why"));
    }
}

/// The socket does not exist, so every call to the node fails.
#[tokio::test]
async fn stack_keeps_digest_unless_resolve_is_requested() {
    use ResolveImage::{Always, Changed, Never};
    let client = Client::unix(Path::new("/nonexistent/swarm.sock"));
    let pinned = format!("web:1@{DIGEST}");
    let mut stored = spec(&pinned, "web:1");
    stored.task.placement.platforms = vec![platform("linux", "amd64")];
    for (typed, when, expected) in [
        ("web:1", Always, None),
        ("web:1", Changed, Some(pinned.as_str())),
        ("web:1", Never, Some(&pinned)),
        ("web:2", Changed, None),
        ("web:2", Never, Some("web:2")),
    ] {
        let mut update = spec(typed, typed);

        let done = client.pin_image(&mut update, Some(&stored), when, &Sensitive::default()).await;

        assert_eq!(done.is_ok(), expected.is_some(), "{typed} {when:?}: {done:?}");
        if let Some(expected) = expected {
            assert_eq!(update.task.container().unwrap().image, expected, "{typed} {when:?}");
            let is_unchanged = expected == pinned;
            assert_eq!(
                !update.task.placement.platforms.is_empty(),
                is_unchanged,
                "{typed} {when:?}"
            );
        }
    }
}

#[test]
fn service_that_gets_host_access_keeps_no_image() {
    let plain = spec("other:1", "web:1");
    let mut privileged = spec("web:1", "web:1");
    container(&mut privileged).unwrap().privileged = true;

    assert!(!may_keep(&privileged, &plain));
    assert!(may_keep(&privileged, &privileged));
}

#[test]
fn messages_match_docker() {
    for (text, expected) in [
        ("always", Ok(ResolveImage::Always)),
        ("changed", Ok(ResolveImage::Changed)),
        ("never", Ok(ResolveImage::Never)),
        ("Always", Err(InvalidResolveImage)),
    ] {
        assert_eq!(text.parse(), expected);
    }
}

#[test]
fn failed_lookup_takes_only_the_own_digest_or_a_build_of_the_own_stack() {
    let service = |name: &str, image: &str| {
        let mut spec = spec(image, image);
        let stack = name.split_once('_').unwrap_or_default().0;
        name.clone_into(&mut spec.annotations.name);
        spec.annotations.labels.insert(swarm_types::spec::NAMESPACE_LABEL.into(), stack.into());
        swarm_types::labels::derive(&mut spec);
        spec
    };
    let [mut built, mut loose, pulled] =
        ["blog_app", "app", "shop_app"].map(|name| service(name, &format!("web:1@{DIGEST}")));
    for spec in [&mut built, &mut loose] {
        container(spec).unwrap().labels.insert(BUILD_LABEL.to_owned(), DIGEST.to_owned());
    }
    for (name, image, privileged, expected) in [
        ("shop_app", "web:1", false, Some("shop_app")),
        ("shop_app", "web:2", false, None),
        ("shop_app", "web:1", true, None),
        ("shop_new", "web:1", false, None),
        ("blog_new", "web:1", false, Some("blog_app")),
        ("blog_new", "web:1", true, None),
        ("new", "web:1", false, None),
    ] {
        let mut spec = service(name, image);
        container(&mut spec).unwrap().privileged = privileged;

        let source = digest_source(&spec, &[&built, &loose, &pulled]);

        assert_eq!(source.map(|it| &*it.annotations.name), expected, "{name} {image} {privileged}");
    }
}
