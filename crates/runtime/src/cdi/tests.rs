use std::fs;
use std::path::{Path, PathBuf};

use oci_spec::runtime::Spec;
use serde_json::{Value, json};
use swarm_types::text::grammar::gpus;

use super::*;
use crate::ContainerConfig;

/// In the form that `nvidia-ctk cdi generate` writes.
const NVIDIA: &str = "
cdiVersion: 0.7.0
kind: nvidia.com/gpu
containerEdits:
  env: [NVIDIA_VISIBLE_DEVICES=void]
  additionalGids: [0, 44]
  hooks: [{hookName: createContainer, path: /bin/true, args: [hook, x]}]
  mounts: [{hostPath: /etc/passwd, containerPath: /usr/lib/libcuda.so.1, options: [ro, bind]}]
devices:
- {name: all, containerEdits: {deviceNodes: [&a {path: /dev/nvidia0, hostPath: /dev/zero},
    &b {path: /dev/nvidia1, type: c, major: 195, minor: 1, permissions: rw}]}}
- {name: GPU-a, containerEdits: {deviceNodes: [*a]}}
- {name: 1, containerEdits: {deviceNodes: [*b]}}
- {name: '0', containerEdits: {deviceNodes: [*a]}}
- {name: '0:0', containerEdits: {deviceNodes: [*a, {path: /dev/nvidia-caps/nvidia-cap21}]}}
- {name: both, containerEdits: {deviceNodes: [*a, *b]}}
";

fn folder(root: &Path, name: &str, files: &[(&str, &str)]) -> PathBuf {
    let dir = root.join(name);
    fs::create_dir_all(&dir).unwrap();
    for (name, text) in files {
        fs::write(dir.join(name), text).unwrap();
    }
    dir
}

fn one(kind: &str, edits: &Value) -> String {
    let devices = json!([{ "name": "x", "containerEdits": edits }]);
    json!({ "cdiVersion": "0.6.0", "kind": kind, "devices": devices }).to_string()
}

#[test]
fn gpu_with_several_names_counts_once_and_broken_files_hide_nothing() {
    let root = tempfile::tempdir().unwrap();
    let rdt = json!({ "intelRdt": { "closID": "a" } });
    let plain = json!({ "env": ["A=1"] });
    let rdt = one("a.io/rdt", &rdt);
    let twice = one("a.io/twice", &plain);
    let files = [("a.yaml", "{"), ("n.yaml", NVIDIA), ("r.json", &*rdt), ("notes.txt", "{")];
    let first = folder(root.path(), "etc", &files);
    let files = [("n.yaml", NVIDIA), ("t.json", &*twice), ("u.json", &*twice)];
    let dirs = [first, folder(root.path(), "run", &files), root.path().join("none")];

    let CdiDevices { devices, warnings } = Catalog::read(&dirs).found;

    let names = devices.iter().map(|it| format!("{}={}", it.name, it.units.join("+")));
    assert_eq!(
        Vec::from_iter(names),
        ["0=0", "1=1", "0:0=0:0", "all=0+1+0:0", "both=0+1", "GPU-a=0"]
    );
    let parts = ["a.yaml is not used", "containerEdits.intelRdt is not supported", "it twice"];
    assert_eq!(warnings.len(), parts.len(), "{warnings:?}");
    for (warning, part) in warnings.iter().zip(parts) {
        assert!(warning.to_string().contains(part), "{warning}");
    }
}

#[test]
fn container_gets_the_edits_of_its_own_device_and_new_ones_at_a_restart() {
    let root = tempfile::tempdir().unwrap();
    let dirs = [folder(root.path(), "cdi", &[("n.yaml", NVIDIA)])];
    let config = ContainerConfig {
        device_requests: vec![gpus("1").unwrap()],
        assigned_devices: Some(vec!["nvidia.com/gpu=1".to_owned()]),
        ..ContainerConfig::default()
    };
    let mut spec = Spec::default();
    assert!(!renew_devices(&mut spec, &dirs).unwrap());

    add_devices(&mut spec, &config, &dirs).unwrap();
    let changed = NVIDIA.replace("195", "196").replace("libcuda.so.1", "libcuda.so.2");
    fs::write(dirs[0].join("n.yaml"), changed).unwrap();
    assert!(renew_devices(&mut spec, &dirs).unwrap());

    let spec = serde_json::to_value(&spec).unwrap();
    let node = json!({ "path": "/dev/nvidia1", "type": "c", "major": 196, "minor": 1, "uid": 0, "gid": 0 });
    assert_eq!(spec["linux"]["devices"], json!([node]));
    let rules = spec["linux"]["resources"]["devices"].as_array().unwrap();
    let allowed: Vec<&Value> = rules.iter().filter(|it| it["allow"] == true).collect();
    let rule = json!({ "allow": true, "type": "c", "major": 196, "minor": 1, "access": "rw" });
    assert_eq!(allowed, [&rule]);
    assert_eq!(spec["process"]["env"][0], "NVIDIA_VISIBLE_DEVICES=void");
    assert_eq!(spec["process"]["user"]["additionalGids"], json!([44]));
    let hook = json!({ "path": "/bin/true", "args": ["hook", "x"] });
    assert_eq!(spec["hooks"], json!({ "createContainer": [hook] }));
    let mounts = spec["mounts"].to_string();
    assert!(mounts.contains("libcuda.so.2") && !mounts.contains("libcuda.so.1"), "{mounts}");
}
