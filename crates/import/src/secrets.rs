//! Transfers secrets, whose data Docker's API never returns.
//!
//! A service in the Docker swarm mounts the secrets and prints them, encrypted, so that its log does
//! not reveal them. The key is a one-time pad: random bytes that are made here, and that the service
//! gets as a secret too. Its image only needs `sh`, `od` and `awk`.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::time::Duration;

use anyhow::Context;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::Method;
use serde_json::{Value, json};
use swarm_types::Sensitive;
use tokio::time::{Instant, sleep};
use zeroize::Zeroizing;

use crate::docker::{Body, Docker, filter};
use crate::listed::{self, Image, Object, Task};

/// Name of the service, and of the secret with the pad.
const NAME: &str = "swarm-import";
/// Advice for when the service and the pad are left behind.
const LEFT: &str = "the service and its key may be left there: run `docker service rm swarm-import` and \
    `docker secret rm swarm-import`";
/// Maximum bytes of a secret in the Docker swarm, and so the size of a pad. Larger amounts need
/// several rounds.
const DOCKER_MAX_SECRET_SIZE: usize = 500 * 1024 - 1;
/// Maximum time until the service has ended, with the time to pull its image.
const JOB_TIMEOUT: Duration = Duration::from_secs(300);
/// Interval at which the service is polled.
const PAUSE: Duration = Duration::from_millis(500);

/// Prints the files 0, 1, 2... of a directory, each byte combined with the next byte of the file `pad`:
/// lines with the name of the file, the offset, and the bytes in hexadecimal. `end` and the size follow
/// on each file. Ends before a file for which the pad is too short. Busybox's `awk` has a function
/// `xor`, so no array can have that name.
const SCRIPT: &str = r#"
cd "${1:-/run/secrets}" || exit 1
n=0 at=0 all=$(($(wc -c <pad)))
while [ -f $n ]; do
    size=$(($(wc -c <$n)))
    [ $((at + size)) -le $all ] || exit 0
    { od -An -v -tu1 -j $at -N $size pad; echo data; od -An -v -tu1 $n; } | awk -v n=$n '
        BEGIN {
            at = 0; keys = 0
            for (a = 0; a < 16; a++) for (b = 0; b < 16; b++) {
                sum[a, b] = 0
                for (bit = 1; bit < 16; bit *= 2)
                    if (int(a / bit) % 2 != int(b / bit) % 2) sum[a, b] += bit
            }
        }
        /data/ { data = 1; next }
        !data { for (i = 1; i <= NF; i++) key[keys++] = $i; next }
        {
            for (i = 1; i <= NF; i++) {
                k = key[at++]
                line = line sprintf("%x%x", sum[int($i / 16), int(k / 16)], sum[$i % 16, k % 16])
                if (at % 256 == 0) { print n, at - 256, line; line = "" }
            }
        }
        END { if (line != "") print n, at - at % 256, line }' || exit 1
    echo "$n end $size"
    at=$((at + size)) n=$((n + 1))
done
"#;

/// A secret of the other swarm.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Wanted {
    pub id: String,
    pub name: String,
}

/// Where the service runs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JobTarget {
    /// Name or id of an image with a shell.
    pub image: String,
    /// The node that has the image; `None` if all nodes can pull it.
    pub(super) node: Option<String>,
}

/// Chooses an image that Docker's manager has. `named` is the value of `--image`.
///
/// # Errors
///
/// Docker does not answer, or has no suitable image.
pub async fn place(docker: &mut Docker, named: Option<&str>) -> anyhow::Result<JobTarget> {
    if let Some(image) = named {
        return Ok(JobTarget { image: image.to_owned(), node: None });
    }
    let images = docker.get("/images/json").await?;
    let mut known: Vec<Image> = Vec::new();
    for Image { id, .. } in listed::try_all::<Image>("image", &images)? {
        known.push(listed::try_one("image", &docker.get(&format!("/images/{id}/json")).await?)?);
    }
    let image = smallest_with_shell(&known).with_context(|| {
        format!(
            "no image of the manager at {} is known to have a shell: name one with --image, such as \
             busybox",
            docker.address()
        )
    })?;
    Ok(JobTarget { image, node: docker.node_id().await? })
}

/// An image whose command is a shell or a script must contain a shell.
fn smallest_with_shell(images: &[Image]) -> Option<String> {
    let has_shell = |image: &&Image| {
        image.config.entrypoint.iter().chain(&image.config.cmd).any(|word| word.ends_with("sh"))
    };
    let smallest = images.iter().filter(has_shell).min_by_key(|image| image.size)?;
    // Name the image by its id, so that Docker does not try to pull it.
    Some(smallest.id.clone())
}

/// Reads the data of secrets by name. Removes the service afterwards, also after an error or Ctrl-C.
///
/// # Errors
///
/// The service there cannot be created, fails or takes too long.
pub async fn read(
    docker: &mut Docker,
    place: &JobTarget,
    mut wanted: &[Wanted],
) -> anyhow::Result<BTreeMap<String, Sensitive>> {
    let mut found = BTreeMap::new();
    // A run that was killed may have left them.
    clean(docker).await?;
    while !wanted.is_empty() {
        let round = tokio::select! {
            round = round(docker, place, wanted) => round,
            _ = tokio::signal::ctrl_c() => Err(anyhow::anyhow!("interrupted")),
        };
        // After an error, the connection may be broken, or in the middle of an answer.
        if round.is_err()
            && let Ok(other) = Docker::connect(&docker.address().clone()).await
        {
            *docker = other;
        }
        clean(docker).await.with_context(|| match &round {
            Ok(_) => LEFT.to_owned(),
            Err(why) => format!("{why:#}; {LEFT}"),
        })?;
        let data = round?;
        let (done, rest) = wanted.split_at_checked(data.len()).unwrap_or((wanted, &[]));
        anyhow::ensure!(!done.is_empty(), "the service {NAME} has printed no secret");
        found.extend(done.iter().map(|it| it.name.clone()).zip(data));
        wanted = rest;
    }
    Ok(found)
}

/// Runs the service once. Returns the data of the first secrets, as far as the pad was long enough.
async fn round(
    docker: &mut Docker,
    place: &JobTarget,
    wanted: &[Wanted],
) -> anyhow::Result<Vec<Sensitive>> {
    let mut pad = Zeroizing::new(vec![0_u8; DOCKER_MAX_SECRET_SIZE]);
    File::open("/dev/urandom")?.read_exact(&mut pad)?;
    let secret = json!({ "Name": NAME, "Data": STANDARD.encode(&*pad) });
    let secret = docker.json(Method::POST, "/secrets/create", Body::Json(&secret)).await?;
    let pad_id = listed::try_one::<Object>("secret", &secret)?.id;
    let spec = service(place, &pad_id, wanted);
    let created = docker.json(Method::POST, "/services/create", Body::Json(&spec)).await?;
    let id = listed::try_one::<Object>("service", &created)?.id;
    ended(docker, &id, place).await?;
    let log = docker
        .bytes(Method::GET, &format!("/services/{id}/logs?stdout=1&tail=all"), Body::None)
        .await?;
    decrypted(&output(&log), &pad)
}

fn service(place: &JobTarget, pad: &str, wanted: &[Wanted]) -> Value {
    let mount = |file: String, id: &str, name: &str| {
        let file = json!({ "Name": file, "UID": "0", "GID": "0", "Mode": 0o400 });
        json!({ "File": file, "SecretID": id, "SecretName": name })
    };
    let mut secrets = vec![mount("pad".to_owned(), pad, NAME)];
    let wanted = wanted.iter().enumerate();
    secrets.extend(wanted.map(|(at, it)| mount(at.to_string(), &it.id, &it.name)));
    let node = place.node.iter().map(|node| format!("node.id=={node}"));
    json!({
        "Name": NAME,
        "TaskTemplate": {
            "ContainerSpec": {
                "Image": place.image, "Command": ["sh", "-c", SCRIPT], "User": "0", "Secrets": secrets,
            },
            "RestartPolicy": { "Condition": "none" },
            "Placement": { "Constraints": node.collect::<Vec<_>>() },
            "LogDriver": { "Name": "json-file" },
        },
        "Mode": { "Replicated": { "Replicas": 1 } },
    })
}

/// Waits for the end of the service's only task.
async fn ended(docker: &mut Docker, service: &str, place: &JobTarget) -> anyhow::Result<()> {
    let deadline = Instant::now() + JOB_TIMEOUT;
    loop {
        let tasks = docker.get(&format!("/tasks{}", filter("service", service))).await?;
        let status = listed::try_one::<Task>("task", &tasks[0])?.status;
        let why = status.err.as_str();
        match status.state.as_str() {
            "complete" => return Ok(()),
            _ if status.has_ended() => {
                anyhow::bail!(
                    "the service {NAME} with the image {} failed: {why}; name another image with \
                     --image, which has sh, od and awk",
                    place.image
                );
            }
            state => anyhow::ensure!(
                Instant::now() < deadline,
                "the service {NAME} did not finish within {} s: {state} {why}; name an image with --image \
                 if the manager takes no tasks",
                JOB_TIMEOUT.as_secs()
            ),
        }
        sleep(PAUSE).await;
    }
}

/// Removes the service and the pad, if they exist.
async fn clean(docker: &mut Docker) -> anyhow::Result<()> {
    for kind in ["service", "secret"] {
        let list = docker.get(&format!("/{kind}s{}", filter("name", NAME))).await?;
        let mut objects = listed::try_all::<Object>(kind, &list)?;
        objects.retain(|it| it.spec.name == NAME);
        for Object { id, .. } in objects {
            let path = format!("/{kind}s/{id}");
            docker.bytes(Method::DELETE, &path, Body::None).await?;
        }
    }
    Ok(())
}

/// The standard output in a log: frames with the stream, the length, and the bytes.
fn output(log: &[u8]) -> String {
    let mut rest = log;
    let mut text = Vec::new();
    while let Some((&[stream, _, _, _, a, b, c, d], frame)) = rest.split_first_chunk() {
        let length = usize::try_from(u32::from_be_bytes([a, b, c, d])).unwrap_or(usize::MAX);
        let (data, next) = frame.split_at_checked(length).unwrap_or((frame, &[]));
        if stream == 1 {
            text.extend_from_slice(data);
        }
        rest = next;
    }
    String::from_utf8_lossy(&text).into_owned()
}

/// Puts the lines of the script together. Returns the files that are complete, in order.
fn decrypted(output: &str, pad: &[u8]) -> anyhow::Result<Vec<Sensitive>> {
    let mut parts = BTreeMap::new();
    let mut sizes = BTreeMap::new();
    for line in output.lines() {
        let words: Vec<&str> = line.split_whitespace().collect();
        let parsed = match words[..] {
            [file, "end", size] => {
                file.parse::<usize>().ok().zip(size.parse::<usize>().ok()).map(|(file, size)| {
                    sizes.insert(file, size);
                })
            }
            [file, offset, bytes] => {
                file.parse::<usize>().ok().zip(offset.parse::<usize>().ok()).map(|at| {
                    parts.insert(at, bytes);
                })
            }
            _ => None,
        };
        parsed
            .with_context(|| format!("the service {NAME} has printed something else: {line:?}"))?;
    }
    let mut files = Vec::new();
    let mut at = 0_usize;
    for (number, (file, size)) in sizes.into_iter().enumerate() {
        let encrypted: String = parts.range((file, 0)..(file + 1, 0)).map(|(_, it)| *it).collect();
        let key = pad.get(at..at.saturating_add(size)).unwrap_or_default();
        let byte = |(pair, key): (&[u8], &u8)| {
            let digits = std::str::from_utf8(pair).ok()?;
            Some(u8::from_str_radix(digits, 16).ok()? ^ key)
        };
        let data: Option<Vec<u8>> = encrypted.as_bytes().chunks(2).zip(key).map(byte).collect();
        let data = Sensitive::new(data.unwrap_or_default());
        let is_whole = number == file && data.expose().len() == size && encrypted.len() == 2 * size;
        anyhow::ensure!(is_whole, "the log of the service {NAME} is incomplete: try again");
        files.push(data);
        at += size;
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    fn run(pad: &[u8], files: &[&[u8]]) -> String {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("pad"), pad).unwrap();
        for (name, data) in files.iter().enumerate() {
            std::fs::write(dir.path().join(name.to_string()), data).unwrap();
        }
        let output =
            Command::new("sh").args(["-c", SCRIPT, "sh"]).arg(dir.path()).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    #[test]
    fn secrets_are_printed_encrypted_as_far_as_the_pad_is_long() {
        let pad: Vec<u8> = (0..2000).map(|at| (at * 7 % 251) as u8).collect();
        let all: Vec<u8> = (0..=255).cycle().take(600).collect();
        let files: [&[u8]; 4] = [b"hunter2\n", &all, b"\0", &[7; 1500]];

        let printed = run(&pad, &files);

        assert!(!printed.contains("68756e746572"), "{printed}");
        let read = decrypted(&printed, &pad).unwrap();
        let read: Vec<&[u8]> = read.iter().map(Sensitive::expose).collect();
        assert_eq!(read, files[..3]);
        // The lines may arrive in any order, but all have to.
        let mut lines: Vec<&str> = printed.lines().collect();
        lines.reverse();
        assert_eq!(decrypted(&lines.join("\n"), &pad).unwrap().len(), 3);
        lines.retain(|line| !line.starts_with("1 256"));
        assert!(decrypted(&lines.join("\n"), &pad).unwrap_err().to_string().contains("incomplete"));
        assert!(decrypted("sh: od: not found", &pad).is_err());
    }

    #[test]
    fn the_smallest_image_with_a_shell_is_used() {
        let image = |id: &str, size: u64, entrypoint: &Value, command: &Value| json!({ "Id": id, "Size": size, "Config": { "Entrypoint": entrypoint, "Cmd": command } });
        let images = [
            image("pause", 1, &json!(["/pause"]), &Value::Null),
            image("db", 9, &json!(["docker-entrypoint.sh"]), &json!(["postgres"])),
            image("alpine", 5, &Value::Null, &json!(["/bin/sh"])),
            json!({ "Id": "imported", "Config": null }),
        ];
        let images = listed::try_all::<Image>("image", &json!(images)).unwrap();
        assert_eq!(smallest_with_shell(&images), Some("alpine".to_owned()));
        assert_eq!(smallest_with_shell(&images[..1]), None);
    }

    #[test]
    fn frames_of_a_log_are_joined() {
        let log = [&[1, 0, 0, 0, 0, 0, 0, 2][..], b"a\n", &[2, 0, 0, 0, 0, 0, 0, 1], b"x"].concat();
        assert_eq!(output(&log), "a\n");
        assert_eq!(output(&log[..9]), "a");
    }
}
