//! A compose file, in both dialects. Each file that it names has the same content.

#![no_main]

use std::path::Path;

use swarm_compose::{ClientHost, Dialect, Source};

struct Laptop<'a>(&'a [u8]);

impl ClientHost for Laptop<'_> {
    fn variable(&self, name: &str) -> Option<String> {
        name.len().is_multiple_of(2).then(|| "1".to_owned())
    }

    fn read(&self, _: &Path) -> std::io::Result<Vec<u8>> {
        Ok(self.0.to_vec())
    }
}

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let host = &Laptop(data);
    let dialect = [Dialect::Compose, Dialect::Stack][data.len() % 2];
    let source = Source { name: "compose.yaml".to_owned(), text: data.into() };
    if let Ok(mut project) = swarm_compose::load(vec![source], Path::new("/"), host, dialect, true)
    {
        project.name_builds("s");
        project.ignore_unsupported();
        let _ = (project.to_yaml(), project.stack("s", host));
    }
});
