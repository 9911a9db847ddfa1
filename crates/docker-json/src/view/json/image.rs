//! An image as `GET /images/{name}/json` shows it, as far as the image store knows it.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use swarm_client::Image;
use swarm_types::Timestamp;
use swarm_types::image::ImageRef;

use super::{Fields, time};
use crate::view::short_name;

/// The id of the image that a reference names; empty when it is not among `images`, those of a node.
pub fn image_id(reference: &str, images: &[Image]) -> String {
    let Ok(wanted) = reference.parse::<ImageRef>() else { return String::new() };
    let is_wanted = |image: &&Image| match wanted.digest() {
        Some(digest) => {
            image.digest == digest || image.repo_digests.iter().any(|name| name.ends_with(digest))
        }
        None => image.name == wanted.canonical(),
    };
    images.iter().find(is_wanted).map(|image| image.digest.clone()).unwrap_or_default()
}

/// All names that `images`, those of a node, know the image by: with tags, and with digests.
fn names(image: &Image, images: &[Image]) -> (BTreeSet<String>, BTreeSet<String>) {
    let same = || images.iter().filter(|other| other.digest == image.digest);
    let tags = same().filter(|it| !it.name.contains('@')).map(|it| short_name(&it.name));
    let digests = same().flat_map(|it| &it.repo_digests).map(|name| familiar(name));
    (tags.collect(), digests.collect())
}

/// `GET /images/json`, one of it.
pub fn image_summary(image: &Image, images: &[Image]) -> Value {
    let (tags, digests) = names(image, images);
    json!({
        "Id": image.digest,
        "ParentId": "",
        "RepoTags": tags,
        "RepoDigests": digests,
        "Created": image.created_at_ns.unwrap_or_default() / 1_000_000_000,
        "Size": image.size_bytes,
        "SharedSize": -1,
        "Labels": if image.labels.is_empty() { Value::Null } else { json!(image.labels) },
        "Containers": image.containers,
    })
}

/// The image, with all names that `images`, those of its node, know it by.
#[must_use]
pub fn image(image: &Image, images: &[Image]) -> Value {
    let (tags, digests) = names(image, images);
    let created = image.created_at_ns.map_or(Value::from(""), |at| time(Timestamp(at)));
    let config = Fields::default()
        .with("Labels", if image.labels.is_empty() { Value::Null } else { json!(image.labels) })
        .without(&["Cmd", "Entrypoint", "Env", "ExposedPorts", "User", "Volumes", "WorkingDir"]);
    Fields::default()
        .with("Id", image.digest.as_str())
        .with("RepoTags", json!(tags))
        .with("RepoDigests", json!(digests))
        .with("Created", created)
        .with("Size", image.size_bytes)
        .with("Config", config)
        .without(&["Architecture", "Os", "RootFS", "GraphDriver", "Metadata", "Parent", "Comment"])
        .into()
}

/// `GET /images/{name}/json`: [`image`] and what `document`, its configuration, says. `version` is
/// the second number of the API's version.
pub fn image_with(it: &Image, images: &[Image], document: &Value, version: u16) -> Value {
    let mut rendered = image(it, images);
    let last = document["history"].as_array().and_then(|steps| steps.last());
    if version < 52 {
        for key in ["Author", "Comment", "DockerVersion", "Parent"] {
            rendered[key] = "".into();
        }
    }
    if version < 44 {
        rendered["VirtualSize"] = it.size_bytes.into();
    }
    for (key, value) in [
        ("Architecture", &document["architecture"]),
        ("Author", &document["author"]),
        ("Comment", last.map_or(&Value::Null, |step| &step["comment"])),
        ("Config", &document["config"]),
        ("Os", &document["os"]),
        ("Variant", &document["variant"]),
    ] {
        if !value.is_null() && value != "" {
            rendered[key] = value.clone();
        }
    }
    if version < 52 && rendered["Config"].is_object() {
        let mut defaults = json!({
            "Cmd": null, "Entrypoint": null, "Env": null, "Labels": null, "OnBuild": null, "User": "",
            "Volumes": null, "WorkingDir": "",
        });
        if version < 50 {
            // Old versions show the configuration of a container.
            for key in ["Domainname", "Hostname", "Image"] {
                defaults[key] = "".into();
            }
            for key in
                ["AttachStderr", "AttachStdin", "AttachStdout", "OpenStdin", "StdinOnce", "Tty"]
            {
                defaults[key] = false.into();
            }
        }
        for (key, value) in document["config"].as_object().into_iter().flatten() {
            defaults[key] = value.clone();
        }
        rendered["Config"] = defaults;
    }
    rendered["Metadata"] = json!({ "LastTagTime": super::no_time() });
    rendered["RootFS"] = json!({ "Type": "layers", "Layers": document["rootfs"]["diff_ids"] });
    rendered["GraphDriver"] = json!({ "Name": "overlayfs", "Data": Value::Null });
    rendered
}

/// `GET /images/{name}/history`: newest step first. Sizes are those of the stored layers.
pub fn image_history(it: &Image, images: &[Image], document: &Value) -> Value {
    let (tags, _) = names(it, images);
    let steps = document["history"].as_array().map_or(&[][..], Vec::as_slice);
    let mut layers = it.layers.iter().map(|layer| layer.size_bytes);
    let mut size = |step: &Value| if step["empty_layer"] == true { None } else { layers.next() };
    let mut rendered: Vec<Value> = steps.iter().map(|it| step(it, size(it).unwrap_or(0))).collect();
    rendered.reverse();
    if let Some(newest) = rendered.first_mut() {
        newest["Id"] = it.digest.as_str().into();
        newest["Tags"] = json!(tags);
    }
    rendered.into()
}

fn step(step: &Value, size: u64) -> Value {
    let created = step["created"].as_str().and_then(|at| at.parse::<jiff::Timestamp>().ok());
    json!({
        "Id": "<missing>",
        "Created": created.map_or(0, jiff::Timestamp::as_second),
        "CreatedBy": step["created_by"].as_str().unwrap_or_default(),
        "Tags": Value::Null,
        "Size": size,
        "Comment": step["comment"].as_str().unwrap_or_default(),
    })
}

/// `REPOSITORY@DIGEST` without the default registry.
fn familiar(name: &str) -> String {
    let Some((repository, digest)) = name.split_once('@') else { return name.to_owned() };
    let short = short_name(repository);
    format!("{}@{digest}", short.strip_suffix(":latest").unwrap_or(&short))
}

#[cfg(test)]
mod tests {
    use swarm_template::VisibleJson;

    use super::*;

    #[test]
    fn an_image_has_all_its_names() {
        let of = |name: &str, digit: &str| Image {
            name: name.to_owned(),
            digest: format!("sha256:{}", digit.repeat(64)),
            size_bytes: 7,
            created_at_ns: Some(1_000_000_000),
            repo_digests: vec![format!("docker.io/library/web@sha256:{}", digit.repeat(64))],
            labels: std::iter::once(("a".to_owned(), "b".to_owned())).collect(),
            containers: 0,
            layers: Vec::new(),
        };
        let pinned = format!("docker.io/library/web@sha256:{}", "a".repeat(64));
        let images = [
            of("docker.io/library/web:1", "a"),
            of("r.io:5000/web:2", "a"),
            of(&pinned, "a"),
            of("docker.io/library/other:1", "b"),
        ];

        let rendered = serde_json::to_value(VisibleJson(&image(&images[0], &images))).unwrap();

        assert_eq!(rendered["Id"], images[0].digest.as_str());
        let pinned = format!("web:1@{}", images[3].digest);
        let ids = [("web:1", 0), ("r.io:5000/web:2", 0), (&pinned, 3)];
        assert!(ids.iter().all(|(name, at)| image_id(name, &images) == images[*at].digest));
        assert_eq!(image_id("web:3", &images), "");
        assert_eq!(rendered["RepoTags"], json!(["r.io:5000/web:2", "web:1"]));
        assert_eq!(rendered["RepoDigests"], json!([format!("web@{}", images[0].digest)]));
        assert_eq!(rendered["Created"], "1970-01-01T00:00:01Z");
        assert_eq!(rendered["Config"], json!({ "Labels": { "a": "b" } }));
    }
}
