//! `/etc/hosts`, `/etc/resolv.conf` and `/etc/hostname` of a container, as Docker writes them.
//!
//! The texts are pure functions of the task and of the host's files. [`write()`] puts them into the
//! directory of the container.

use std::fs;
use std::io::{self, Read};
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};

use swarm_disk::{AtomicWrite, Durability};
use swarm_runtime::File;
use swarm_types::spec::container::ContainerSpec;

use super::resolv::{self, HostResolv, Servers};
use crate::network::Connected;

/// Placeholder in the hosts of a spec; the agent replaces it by the address of the node.
const HOST_GATEWAY: &str = "host-gateway";
/// Maximum length of a host name in bytes.
const MAX_HOSTNAME: usize = 255;

/// The names that every container knows, then the lines of the spec and of links, then the container's own name.
fn hosts(extra: &[String], links: &[String], own: [Option<IpAddr>; 2], hostname: &str) -> String {
    let mut text = "127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n\
                    fe00::\tip6-localnet\nff00::\tip6-mcastprefix\n\
                    ff02::1\tip6-allnodes\nff02::2\tip6-allrouters\n"
        .to_owned();
    push_hosts(&mut text, extra);
    text.extend(links.iter().map(|line| format!("{line}\n")));
    for own in own.into_iter().flatten() {
        let short = hostname.split('.').next().unwrap_or_default();
        let alias = if short == hostname { String::new() } else { format!(" {short}") };
        text.push_str(&format!("{own}\t{hostname}{alias}\n"));
    }
    text
}

/// The host's names, then the lines of the spec. For a task on the host's network.
fn hosts_of_host(host: &str, extra: &[String]) -> String {
    let mut text = host.to_owned();
    if !text.is_empty() && !text.ends_with('\n') {
        text.push('\n');
    }
    push_hosts(&mut text, extra);
    text
}

/// Lines of a spec are `IP NAME [ALIAS...]`; as in Docker, only the first name counts.
fn push_hosts(text: &mut String, extra: &[String]) {
    for line in extra {
        let mut words = line.split_whitespace();
        if let (Some(address), Some(name)) = (words.next(), words.next()) {
            text.push_str(&format!("{address}\t{name}\n"));
        }
    }
}

/// The lines of a spec with `host-gateway` replaced by the address of the node.
fn with_node(lines: &[String], node: Ipv4Addr) -> Vec<String> {
    let line = |line: &String| match line.split_once(char::is_whitespace) {
        Some((HOST_GATEWAY, names)) => format!("{node} {names}"),
        _ => line.clone(),
    };
    lines.iter().map(line).collect()
}

/// The files for a container's `/etc`. On the host's network (`connected` is `None`) these are the
/// host's files with the additions of the spec. A container without an address only knows its own
/// name. `node` is the address at which containers reach the node.
pub(super) fn wanted(
    spec: &ContainerSpec,
    hostname: Option<&str>,
    connected: Option<&Connected>,
    node: Ipv4Addr,
) -> Vec<(&'static str, String)> {
    let mut wanted = Vec::new();
    let extra = with_node(&spec.hosts, node);
    if let Some(own) = connected {
        wanted.push((
            "hosts",
            hosts(&extra, &own.links, [own.address, own.ipv6], hostname.unwrap_or_default()),
        ));
    } else if !spec.hosts.is_empty() {
        let host = fs::read_to_string("/etc/hosts").unwrap_or_default();
        wanted.push(("hosts", hosts_of_host(&host, &extra)));
    }
    let servers = match connected {
        None => Servers::Shared,
        Some(own) if own.has_names => Servers::Resolver,
        Some(_) => Servers::Direct,
    };
    wanted.extend(resolv::files(&HostResolv::read(), &spec.dns, servers));
    wanted.extend(hostname.map(|name| ("hostname", format!("{name}\n"))));
    wanted
}

/// Writes files into `dir`, which the container sees in `/etc` unless their names begin with a dot.
///
/// # Errors
///
/// The disk of the node is full or fails.
pub(super) fn write(dir: &Path, files: &[(&str, String)]) -> io::Result<Vec<File>> {
    fs::create_dir_all(dir)?;
    let mut written = Vec::new();
    for (name, content) in files {
        let path: PathBuf = dir.join(name);
        // Keep an existing file, because the container may have changed it.
        if !path.exists() {
            let draft = dir.join(format!(".{name}"));
            let write = AtomicWrite { draft: &draft, mode: 0o666, durability: Durability::None };
            write.replace(&path, content.as_bytes())?;
        }
        if !name.starts_with('.') {
            written.push(File { source: path, target: format!("/etc/{name}") });
        }
    }
    Ok(written)
}

/// As [`write()`], but also updates existing files. They are rewritten in place, because a running container
/// has them mounted.
pub(super) fn renew(dir: &Path, files: &[(&str, String)]) -> io::Result<()> {
    if files.is_empty() {
        return Ok(());
    }
    write(dir, files)?;
    for (name, content) in files {
        let path = dir.join(name);
        if read_start(&path, content.len() + 1)? != content.as_bytes() {
            fs::write(path, content)?;
        }
    }
    Ok(())
}

/// The files that [`write()`] made in a directory, for a container that shares them.
pub(super) fn existing(dir: &Path) -> Vec<File> {
    let files = ["hosts", "resolv.conf", "hostname"];
    let files = files.map(|name| File { source: dir.join(name), target: format!("/etc/{name}") });
    files.into_iter().filter(|file| file.source.exists()).collect()
}

/// The host name in such a directory.
pub(super) fn hostname(dir: &Path) -> Option<String> {
    let text = String::from_utf8(read_start(&dir.join("hostname"), MAX_HOSTNAME).ok()?).ok()?;
    Some(text.trim().to_owned())
}

/// The first bytes of a file. The container can make the file as large as it likes.
pub(super) fn read_start(path: &Path, limit: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    fs::File::open(path)?.take(limit as u64).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Whether a spec asks for the address of the node.
pub(super) fn names_node(spec: &ContainerSpec) -> bool {
    spec.hosts.iter().any(|line| line.starts_with(HOST_GATEWAY))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(words: &[&str]) -> Vec<String> {
        words.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_container_knows_itself_and_the_names_it_was_given() {
        let extra = list(&["10.0.0.9 db db.local", "::5 six", "nothing"]);

        let text = hosts(&extra, &[], [Some([172, 29, 0, 5].into()), None], "web.example");

        assert!(text.starts_with("127.0.0.1\tlocalhost\n::1\tlocalhost"));
        assert!(text.ends_with("10.0.0.9\tdb\n::5\tsix\n172.29.0.5\tweb.example web\n"), "{text}");
        assert!(hosts(&[], &[], [None; 2], "web").ends_with("ip6-allrouters\n"));
        let both = hosts(&[], &[], ["10.0.0.2", "fd00::2"].map(|it| it.parse().ok()), "web");
        assert!(both.ends_with("10.0.0.2\tweb\nfd00::2\tweb\n"), "{both}");
        assert_eq!(hosts_of_host("1.2.3.4 x", &extra[..1]), "1.2.3.4 x\n10.0.0.9\tdb\n");
    }

    #[test]
    fn a_task_on_the_hosts_network_has_the_hosts_files() {
        let plain = ContainerSpec::default();
        let attached = swarm_net::Attached {
            netns: PathBuf::new(),
            address: Some([172, 29, 0, 5].into()),
            gateway: None,
            has_ipv6: false,
            ports: Vec::new(),
        };
        let connected = |has_names| Connected {
            address: attached.address,
            ipv6: None,
            attached: attached.clone(),
            has_names,
            links: Vec::new(),
        };
        let names = |files: Vec<(&'static str, String)>| -> Vec<&str> {
            files.into_iter().map(|(name, _)| name).filter(|it| !it.starts_with('.')).collect()
        };

        let node = Ipv4Addr::new(172, 29, 0, 1);
        let wanted = |spec, name, connected| wanted(spec, name, connected, node);
        let cluster = connected(true);
        let bridge = connected(false);
        assert_eq!(names(wanted(&plain, None, None)), ["resolv.conf"]);
        let hosts = list(&["1.2.3.4 x", "host-gateway gw"]);
        let asks = ContainerSpec { hosts, ..ContainerSpec::default() };
        let on_host = wanted(&asks, Some("web"), None);
        assert!(on_host[0].1.ends_with("1.2.3.4\tx\n172.29.0.1\tgw\n"), "{on_host:?}");
        assert_eq!(names(on_host), ["hosts", "resolv.conf", "hostname"]);
        let own = wanted(&asks, Some("web"), Some(&bridge));
        assert!(own[0].1.contains("\n172.29.0.1\tgw\n172.29.0.5\tweb\n"), "{own:?}");
        let named = wanted(&plain, Some("web"), Some(&cluster));
        assert!(named[1].1.starts_with("nameserver 127.0.0.11\n"), "{named:?}");
        assert!(named[1].1.ends_with("options ndots:0\n"), "{named:?}");
        let all = wanted(&plain, Some("web"), Some(&bridge));
        assert_eq!(all[3], ("hostname", "web\n".to_owned()));
        assert_eq!(names(all), ["hosts", "resolv.conf", "hostname"]);
    }

    #[test]
    fn a_running_container_sees_its_new_addresses() {
        let dir = tempfile::tempdir().unwrap();
        let text = |text: &str| vec![("hosts", text.to_owned())];
        let mounted = write(dir.path(), &text("old")).unwrap();
        let mut mounted = fs::File::open(&mounted[0].source).unwrap();

        renew(dir.path(), &text("new, and longer")).unwrap();

        assert_eq!(io::read_to_string(&mut mounted).unwrap(), "new, and longer");
        assert_eq!(existing(dir.path()).len(), 1);
    }

    #[test]
    fn files_that_a_container_has_enlarged_are_not_read_whole() {
        let dir = tempfile::tempdir().unwrap();
        let wanted = [("hosts", "names".to_owned()), ("hostname", "web".to_owned())];
        for file in write(dir.path(), &wanted).unwrap() {
            fs::File::options().write(true).open(file.source).unwrap().set_len(1 << 40).unwrap();
        }

        assert_eq!(hostname(dir.path()).map(|name| name.len()), Some(MAX_HOSTNAME));
        renew(dir.path(), &wanted).unwrap();

        assert_eq!(fs::read_to_string(dir.path().join("hosts")).unwrap(), "names");
    }

    #[test]
    fn container_edits_to_file_are_preserved() {
        let dir = tempfile::tempdir().unwrap();
        let of_task = dir.path().join("task");
        let write = |text: &str| write(&of_task, &[("hosts", text.to_owned())]).unwrap();

        let files = write("first");
        write("second");

        assert_eq!(files[0].target, "/etc/hosts");
        assert_eq!(fs::read_to_string(&files[0].source).unwrap(), "first");
    }
}
