//! The body of a request of Docker's API, read as each kind of object.

#![no_main]

use swarm_docker_json::{read, schema, specs};

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let Ok(json) = serde_json::from_slice(data) else { return };
    let _ = specs::service(&json, &[]).map(|spec| specs::service_json(&spec));
    let _ = (specs::network(&json), specs::secret(&json), specs::config(&json));
    let _ = (read::plain(&json, "web"), read::update(&json, Default::default()));
    let _ = schema::decode(&json).map(read::cluster);
});
