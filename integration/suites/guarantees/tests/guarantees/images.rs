//! The images of the witness. A tag is a number and what the image declares, as in `witness:2-moved-check`.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use guarantees::{ImageVolume, PORT};
use mkimage::{App, Config, Format, Image, Layers, Tree};

/// The number in a tag; `None` for the image of a build.
pub(crate) fn number(image: &str) -> Option<u32> {
    tag_words(image).next()?.parse().ok()
}

pub(crate) fn has_health_check(image: &str) -> bool {
    tag_words(image).any(|it| it == "check")
}

pub(crate) fn exposes_one_port(image: &str) -> bool {
    config(image).exposed.len() == 1
}

/// Whether the image has a `VOLUME` at the path of its store.
pub(crate) fn declares_store(image: &str) -> bool {
    tag_words(image).any(|it| ImageVolume::parse(it) == Some(ImageVolume::Mounted))
}

/// Writes the archive of an image whose witnesses report to `judge`.
pub(crate) fn write(image: &str, judge: SocketAddr, path: &Path) {
    let archive = fs::File::create(path).unwrap();
    build(image, judge, 0).write(Format::DockerArchive, archive).unwrap();
}

/// An image whose witnesses report to `judge`, and report `serial` as their build.
pub(crate) fn build(image: &str, judge: SocketAddr, serial: usize) -> Image {
    let program = env!("CARGO_BIN_EXE_witness");
    let config = config(image);
    let mut trees = if is_postgres(image) {
        App::Postgres.trees().unwrap()
    } else {
        vec![testbed::busybox_tree(), Tree::skeleton(), libraries(program)]
    };
    let mut common = Tree::default();
    common.add_file("witness", 0o755, fs::read(program).unwrap());
    common.add_file("judge", 0o644, judge.to_string().into());
    let mut own = Tree::default();
    own.add_file("image", 0o644, number(image).unwrap().to_string().into());
    own.add_file("build", 0o644, serial.to_string().into());
    if tag_words(image).any(|it| it == "large") {
        own.add_file("padding", 0o644, vec![0; 64 << 20]);
    }
    if is_postgres(image) || tag_words(image).any(|it| it == "db") {
        own.add_file("database", 0o644, Vec::new());
    }
    for word in tag_words(image) {
        let Some(volume) = ImageVolume::parse(word) else { continue };
        own.add_file("volume", 0o644, word.into());
        own.add_directory(&volume.path()[1..], 0o777);
    }
    trees.extend([common, own]);
    Image::build(image, &config, trees, Layers::Plain).unwrap()
}

fn tag_words(image: &str) -> impl Iterator<Item = &str> {
    image.rsplit(':').next().unwrap().split('-')
}

fn is_postgres(image: &str) -> bool {
    image.starts_with("postgres:")
}

fn config(image: &str) -> Config {
    let base = if is_postgres(image) { App::Postgres.config() } else { Config::default() };
    let mut config = Config { entrypoint: Vec::new(), cmd: vec!["/witness".into()], ..base };
    for word in tag_words(image).skip(1) {
        match word {
            "large" => {}
            "db" => config.exposed = vec!["6379/tcp".into()],
            "port" => config.exposed = vec![format!("{PORT}/tcp")],
            "ports" => config.exposed = vec![format!("{PORT}/tcp"), "9000/tcp".into()],
            "check" => {
                // The check has no start period, so it waits for a slow start itself.
                let probe = format!("wget -qO /dev/null 127.0.0.1:{PORT}");
                let line = format!("{probe} || {{ sleep 3; {probe}; }}");
                config.healthcheck = vec!["CMD-SHELL".into(), line];
            }
            _ => {
                let volume = ImageVolume::parse(word);
                let volume = volume.unwrap_or_else(|| panic!("unknown word in the tag of {image}"));
                config.volumes = vec![volume.path().into()];
            }
        }
    }
    config
}

fn libraries(program: &str) -> Tree {
    let listed = String::from_utf8(Command::new("ldd").arg(program).output().unwrap().stdout);
    let mut tree = Tree::default();
    for path in listed.unwrap().split_whitespace().filter(|it| it.starts_with('/')) {
        tree.add_file(&path[1..], 0o755, fs::read(path).unwrap());
    }
    tree
}

#[test]
fn tag_says_what_the_image_declares() {
    let plain = config("witness:1");
    let rich = config("witness:12-moved-ports-check");

    assert!(plain.volumes.is_empty() && plain.exposed.is_empty() && plain.healthcheck.is_empty());
    assert_eq!(rich.volumes, ["/moved"]);
    assert_eq!(rich.exposed.len(), 2);
    assert_eq!(rich.healthcheck[0], "CMD-SHELL");
    assert_eq!(number("witness:12-moved-ports-check"), Some(12));
    assert_eq!(number("shop_web:latest"), None);
}
