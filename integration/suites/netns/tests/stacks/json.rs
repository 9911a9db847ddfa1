//! `--format json` with real tasks: the moment at which a release serves, Ctrl-C, and odd log lines.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::Instant;

use netns_test::Cluster;
use node_test::Stream;
use serde_json::{Value, json};

use crate::files::Folder;

/// Its watch outlasts the test. It logs a byte that isn't UTF-8, and a line without a newline.
const WEB: &str = r#"name: shop
services:
  web:
    image: busybox:test
    command: [sh, -c, 'printf "a\377\n" >&2; sleep 1; printf prompt; exec sleep 1000000']
    stop_signal: KILL
    healthcheck: {test: "test -e /healthy", interval: 200ms, start_period: 1h, start_interval: 200ms}
    deploy: {update_config: {monitor: 1h}}
"#;

fn parse(line: &str) -> Value {
    serde_json::from_str(line).unwrap_or_else(|why| panic!("{why}: {line}"))
}

#[test]
#[ignore = "needs root"]
fn up_reports_serving_once_healthy_and_a_result_after_ctrl_c() {
    let cluster = Cluster::up(0);
    cluster.load_image();
    let folder = Folder::new(&cluster, "m1");
    folder.write("compose.yaml", WEB);
    let mut up = folder.command(&["up", "--format", "json", "--timeout", "3m"]);
    let mut up = up.stdout(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(up.stdout.take().unwrap()).lines();
    let mut events = lines.map(|line| parse(&line.unwrap()));
    events.find(|it| it["Type"] == "deployment").unwrap();
    let started = Instant::now();

    let logs = Stream::start(folder.command(&["logs", "--follow", "--format", "json", "web"]));
    let binary = parse(&logs.until(&["stderr"]));
    let prompt = parse(&logs.until(&["prompt"]));
    let unhealthy_for = started.elapsed().as_secs_f64();
    assert!(folder.command(&["exec", "web", "touch", "/healthy"]).status().unwrap().success());
    let serving = events.find(|it| it["Type"] == "serving").unwrap();
    assert!(Command::new("kill").args(["-INT", &up.id().to_string()]).status().unwrap().success());
    let result = events.last().unwrap();

    assert_eq!([&binary["Base64"], &binary["Partial"]], [&json!("Yf8="), &json!(false)]);
    assert_eq!([&prompt["Service"], &prompt["Partial"]], [&json!("shop_web"), &json!(true)]);
    assert!(serving["Elapsed"].as_f64().unwrap() > unhealthy_for, "{serving}");
    assert_eq!([&result["Type"], &result["State"]], ["result", "running"], "{result}");
    assert_eq!(result["ServingAfter"], serving["Elapsed"]);
    assert_eq!(result["ExitCode"], 1);
    assert_eq!(up.wait().unwrap().code(), Some(1));
}
