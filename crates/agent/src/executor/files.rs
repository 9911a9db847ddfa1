//! `/etc/hosts`, `/etc/resolv.conf` and `/etc/hostname` of a container, as Docker writes them.
//!
//! The texts are pure functions of the task and of the host's files. [`write`] puts them into the
//! directory of the container.

use std::fs;
use std::io::{self, Read};
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};

use swarm_disk::{AtomicWrite, Durability};
use swarm_runtime::File;
use swarm_types::spec::container::{ContainerSpec, DnsConfig};

use crate::network::Connected;

/// Placeholder in the hosts of a spec; the agent replaces it by the address of the node.
const HOST_GATEWAY: &str = "host-gateway";
/// Maximum length of a host name in bytes.
const MAX_HOSTNAME: usize = 255;
/// Used if neither the task nor the host names a server that a container can reach.
const PUBLIC: [&str; 2] = ["8.8.8.8", "8.8.4.4"];
/// Address of the stub of systemd-resolved. Its real servers are in the file below.
const STUB: &str = "127.0.0.53";
const BEHIND_STUB: &str = "/run/systemd/resolve/resolv.conf";

/// The names that every container knows, then the lines of the spec, then the container's own name.
fn hosts(extra: &[String], own: Option<IpAddr>, hostname: &str) -> String {
    let mut text = "127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n\
                    fe00::\tip6-localnet\nff00::\tip6-mcastprefix\n\
                    ff02::1\tip6-allnodes\nff02::2\tip6-allrouters\n"
        .to_owned();
    push_hosts(&mut text, extra);
    if let Some(own) = own {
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

/// Whether a container can reach name servers that listen on the host's loopback.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Loopback {
    /// The container uses the host's loopback.
    Shared,
    /// The container has its own loopback.
    Own,
}

/// A container's `resolv.conf`. Each setting of the task replaces the same setting of the host.
fn resolv(host: &str, dns: &DnsConfig, loopback: Loopback) -> String {
    let mut servers = dns.nameservers.clone();
    if servers.is_empty() {
        let reachable = |server: &&str| loopback == Loopback::Shared || !is_loopback(server);
        servers = words(host, "nameserver").filter(reachable).map(str::to_owned).collect();
    }
    if servers.is_empty() && loopback == Loopback::Own {
        servers = PUBLIC.map(str::to_owned).to_vec();
    }
    let or_hosts = |given: &[String], key| match given {
        [] => words(host, key).map(str::to_owned).collect(),
        given => given.to_vec(),
    };
    let mut search = or_hosts(&dns.search, "search");
    search.retain(|domain| domain != ".");
    let options = or_hosts(&dns.options, "options");
    let mut text: String = servers.iter().map(|server| format!("nameserver {server}\n")).collect();
    for (key, words) in [("search", search), ("options", options)] {
        if !words.is_empty() {
            text.push_str(&format!("{key} {}\n", words.join(" ")));
        }
    }
    text
}

/// A `resolv.conf` with the cluster's resolver as the only server. It forwards other names to the
/// servers of the task or the host. As in Docker, a name without a dot is first looked up
/// unchanged.
fn resolv_cluster(host: &str, dns: &DnsConfig) -> String {
    let mut options = dns.options.clone();
    if !options.iter().any(|option| option.starts_with("ndots:")) {
        options.push("ndots:0".to_owned());
    }
    let nameservers = vec![swarm_net::dns::ADDRESS.to_string()];
    resolv(host, &DnsConfig { nameservers, options, search: dns.search.clone() }, Loopback::Own)
}

/// The words of the last line with that key; for `nameserver`, the first word of each line.
fn words<'a>(resolv: &'a str, key: &'a str) -> impl Iterator<Item = &'a str> {
    let lines = resolv.lines().filter_map(move |line| {
        let mut words = line.split_whitespace();
        (words.next() == Some(key)).then_some(words)
    });
    let mut found: Vec<&str> = Vec::new();
    for mut line in lines {
        if key == "nameserver" {
            found.extend(line.next());
        } else {
            found = line.collect();
        }
    }
    found.into_iter()
}

fn is_loopback(server: &str) -> bool {
    let address = server.split('%').next().unwrap_or_default();
    address.parse().is_ok_and(|address: IpAddr| address.is_loopback())
}

/// The host's `resolv.conf`. If it only names the stub of systemd-resolved, this reads the file
/// with the real servers.
fn host_resolv() -> String {
    let text = fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
    if words(&text, "nameserver").eq([STUB]) {
        return fs::read_to_string(BEHIND_STUB).unwrap_or(text);
    }
    text
}

/// The host's name servers. The cluster's resolver queries them from the host's namespace.
#[must_use]
pub fn host_servers() -> Vec<IpAddr> {
    words(&host_resolv(), "nameserver").filter_map(|server| server.parse().ok()).collect()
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
    let loopback = if connected.is_some() { Loopback::Own } else { Loopback::Shared };
    if let Some(own) = connected {
        wanted.push(("hosts", hosts(&extra, own.address, hostname.unwrap_or_default())));
    } else if !spec.hosts.is_empty() {
        let host = fs::read_to_string("/etc/hosts").unwrap_or_default();
        wanted.push(("hosts", hosts_of_host(&host, &extra)));
    }
    if connected.is_some_and(|it| it.has_names) {
        wanted.push(("resolv.conf", resolv_cluster(&host_resolv(), &spec.dns)));
    } else if connected.is_some() || spec.dns != DnsConfig::default() {
        wanted.push(("resolv.conf", resolv(&host_resolv(), &spec.dns, loopback)));
    }
    wanted.extend(hostname.map(|name| ("hostname", format!("{name}\n"))));
    wanted
}

/// Writes files into `dir`, which the container sees in `/etc`.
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
        written.push(File { source: path, target: format!("/etc/{name}") });
    }
    Ok(written)
}

/// As [`write`], but brings existing files to the new content. They stay the same files, because a
/// running container has them mounted.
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

/// The files that [`write`] made in a directory, for a container that shares them.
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
fn read_start(path: &Path, limit: usize) -> io::Result<Vec<u8>> {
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

    const HOST: &str = "# made by hand\nnameserver 127.0.0.1\nnameserver 10.0.0.2\n\
                        search old\nsearch a.example b.example\noptions ndots:2\n";

    fn list(words: &[&str]) -> Vec<String> {
        words.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_container_knows_itself_and_the_names_it_was_given() {
        let extra = list(&["10.0.0.9 db db.local", "::5 six", "nothing"]);

        let text = hosts(&extra, Some([172, 29, 0, 5].into()), "web.example");

        assert!(text.starts_with("127.0.0.1\tlocalhost\n::1\tlocalhost"));
        assert!(text.ends_with("10.0.0.9\tdb\n::5\tsix\n172.29.0.5\tweb.example web\n"), "{text}");
        assert!(hosts(&[], None, "web").ends_with("ip6-allrouters\n"));
        assert_eq!(hosts_of_host("1.2.3.4 x", &extra[..1]), "1.2.3.4 x\n10.0.0.9\tdb\n");
    }

    #[test]
    fn servers_on_the_hosts_loopback_are_replaced() {
        let none = DnsConfig::default();

        assert_eq!(
            resolv(HOST, &none, Loopback::Own),
            "nameserver 10.0.0.2\nsearch a.example b.example\noptions ndots:2\n"
        );
        assert!(resolv(HOST, &none, Loopback::Shared).starts_with("nameserver 127.0.0.1\n"));
        let only_local = "nameserver ::1\nnameserver 127.0.0.53\n";
        let public = "nameserver 8.8.8.8\nnameserver 8.8.4.4\n";
        assert_eq!(resolv(only_local, &none, Loopback::Own), public);
        assert_eq!(resolv("", &none, Loopback::Own), public);
    }

    #[test]
    fn task_settings_override_host_per_field() {
        let dns = DnsConfig {
            nameservers: list(&["127.0.0.9"]),
            search: list(&["."]),
            options: Vec::new(),
        };

        let text = resolv(HOST, &dns, Loopback::Own);

        assert_eq!(text, "nameserver 127.0.0.9\noptions ndots:2\n");
    }

    #[test]
    fn a_task_on_the_hosts_network_has_the_hosts_files() {
        let plain = ContainerSpec::default();
        let attached = swarm_net::Attached {
            netns: PathBuf::new(),
            address: Some([172, 29, 0, 5].into()),
            gateway: None,
            ports: Vec::new(),
        };
        let connected = |has_names| Connected {
            address: attached.address,
            attached: attached.clone(),
            has_names,
        };
        let names = |files: Vec<(&'static str, String)>| -> Vec<&str> {
            files.into_iter().map(|(name, _)| name).collect()
        };

        let node = Ipv4Addr::new(172, 29, 0, 1);
        let wanted = |spec, name, connected| wanted(spec, name, connected, node);
        let (cluster, bridge) = (connected(true), connected(false));
        assert_eq!(wanted(&plain, None, None), []);
        let hosts = list(&["1.2.3.4 x", "host-gateway gw"]);
        let asks = ContainerSpec { hosts, ..ContainerSpec::default() };
        let on_host = wanted(&asks, Some("web"), None);
        assert!(on_host[0].1.ends_with("1.2.3.4\tx\n172.29.0.1\tgw\n"), "{on_host:?}");
        assert_eq!(names(on_host), ["hosts", "hostname"]);
        let own = wanted(&asks, Some("web"), Some(&bridge));
        assert!(own[0].1.contains("\n172.29.0.1\tgw\n172.29.0.5\tweb\n"), "{own:?}");
        let named = wanted(&plain, Some("web"), Some(&cluster));
        assert!(named[1].1.starts_with("nameserver 127.0.0.11\n"), "{named:?}");
        assert!(named[1].1.ends_with("options ndots:0\n"), "{named:?}");
        let all = wanted(&plain, Some("web"), Some(&bridge));
        assert_eq!(all[2], ("hostname", "web\n".to_owned()));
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
