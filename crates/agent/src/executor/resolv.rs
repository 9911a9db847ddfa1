//! `/etc/resolv.conf` of containers, kept in sync with the host's file.
//!
//! Beside each container's file is a recipe with the container's own settings and the text that was
//! written last. [`follow`] computes the text again when the host's file changes. As in Docker, a file
//! that the container has edited stays as it is.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use swarm_net::dns::TaskResolver;
use swarm_types::Task;
use swarm_types::spec::container::DnsConfig;
use tokio::time::sleep;
use tracing::warn;

use super::files;
use crate::network::Networks;

const FILE: &str = "resolv.conf";
const RECIPE: &str = ".resolv.json";
/// Time between two reads of the host's file. Programs replace it by links, renames and mounts, which
/// no single watch of inotify sees.
const INTERVAL: Duration = Duration::from_secs(1);
/// Used if neither the task nor the host names a server that a container can reach.
const PUBLIC: [&str; 2] = ["8.8.8.8", "8.8.4.4"];
/// Address of the stub of systemd-resolved. Its real servers are in the file below.
const STUB: &str = "127.0.0.53";
const BEHIND_STUB: &str = "/run/systemd/resolve/resolv.conf";

/// How a container reaches name servers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Servers {
    /// From the host's network.
    Shared,
    /// From its own network.
    Direct,
    /// Through the resolver of this node.
    Resolver,
}

impl Servers {
    const ALL: [Self; 3] = [Self::Shared, Self::Direct, Self::Resolver];

    const fn as_str(self) -> &'static str {
        match self {
            Self::Shared => "shared",
            Self::Direct => "direct",
            Self::Resolver => "resolver",
        }
    }
}

/// The host's `resolv.conf`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct HostResolv {
    text: String,
    /// The same text, or the file with the real servers if the text names only the systemd-resolved stub.
    upstream: String,
}

impl HostResolv {
    pub(super) fn read() -> Self {
        let text = fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
        let is_stub = words(&text, "nameserver").eq([STUB]);
        let upstream = is_stub.then(|| fs::read_to_string(BEHIND_STUB).ok()).flatten();
        Self { upstream: upstream.unwrap_or_else(|| text.clone()), text }
    }

    fn servers(&self) -> Vec<IpAddr> {
        words(&self.upstream, "nameserver").filter_map(|server| server.parse().ok()).collect()
    }
}

/// The host's name servers. The cluster's resolver queries them from the host's namespace.
#[must_use]
pub fn host_servers() -> Vec<IpAddr> {
    HostResolv::read().servers()
}

/// The `resolv.conf` of a container on the default bridge.
#[must_use]
pub fn bridge_resolv_conf() -> String {
    resolv(&HostResolv::read().upstream, &DnsConfig::default(), Loopback::Own)
}

/// The name servers of a task and of the host, for the resolver.
pub(super) fn resolver(task: &Task) -> TaskResolver {
    let named = task.spec().container().map(|spec| spec.dns.nameservers.as_slice());
    let servers = named.unwrap_or_default().iter().filter_map(|it| it.parse().ok()).collect();
    TaskResolver { servers, host_servers: host_servers(), ..TaskResolver::default() }
}

/// A container's `resolv.conf` and its recipe.
pub(super) fn files(
    host: &HostResolv,
    dns: &DnsConfig,
    servers: Servers,
) -> [(&'static str, String); 2] {
    let text = match servers {
        Servers::Shared if *dns == DnsConfig::default() => host.text.clone(),
        Servers::Shared => resolv(&host.upstream, dns, Loopback::Shared),
        Servers::Direct => resolv(&host.upstream, dns, Loopback::Own),
        Servers::Resolver => resolv_cluster(&host.upstream, dns),
    };
    let recipe = (servers.as_str(), &dns.nameservers, &dns.search, &dns.options, &text);
    let recipe = serde_json::to_string(&recipe).unwrap_or_default();
    [(FILE, text), (RECIPE, recipe)]
}

/// The recipe in a container's directory: its servers, its settings, and the text that was written.
fn recipe(dir: &Path) -> io::Result<(Servers, DnsConfig, String)> {
    let (word, nameservers, search, options, written): (String, _, _, _, _) =
        serde_json::from_slice(&fs::read(dir.join(RECIPE))?)?;
    let servers = Servers::ALL.into_iter().find(|it| it.as_str() == word);
    let servers = servers.ok_or(io::ErrorKind::InvalidData)?;
    Ok((servers, DnsConfig { nameservers, search, options }, written))
}

/// Whether the container has edited its file. An empty one is left from a write to a full disk.
fn is_edited(dir: &Path) -> bool {
    recipe(dir).is_ok_and(|(_, _, written)| {
        let found = files::read_start(&dir.join(FILE), written.len() + 1).unwrap_or_default();
        !found.is_empty() && found != written.as_bytes()
    })
}

/// Takes `resolv.conf` out of the files that are about to be written, if the container has edited it.
pub(super) fn spare_edits(dir: &Path, wanted: &mut Vec<(&'static str, String)>) {
    if is_edited(dir) {
        wanted.retain(|(name, _)| ![FILE, RECIPE].contains(name));
    }
}

/// Brings the file in a container's directory up to date, unless the container has edited it.
fn refresh(dir: &Path, host: &HostResolv) -> io::Result<()> {
    let (servers, dns, written) = recipe(dir)?;
    let wanted = files(host, &dns, servers);
    if wanted[0].1 == written || is_edited(dir) {
        return Ok(());
    }
    // The container has the file mounted, so a rename would not reach it.
    wanted.iter().try_for_each(|(name, text)| fs::write(dir.join(name), text))
}

/// Passes changes of the host's file on to the resolver and to the containers whose directories are
/// in `parents`. Runs until it is dropped.
pub(crate) async fn follow(networks: Networks, parents: [PathBuf; 2]) {
    let mut before: [Option<HostResolv>; 2] = [None, None];
    loop {
        let host = HostResolv::read();
        // Each text is applied twice. A container that was being made during the first pass may have
        // got the earlier text.
        if before.iter().any(|earlier| earlier.as_ref() != Some(&host)) {
            if let Err(error) = networks.set_host_servers(&host.servers()) {
                warn!(%error, "containers keep the earlier name servers of the host");
            }
            let dirs = parents.iter().flat_map(fs::read_dir).flatten().flatten();
            for dir in dirs.map(|entry| entry.path()) {
                match refresh(&dir, &host) {
                    Err(error) if error.kind() != io::ErrorKind::NotFound => {
                        warn!(dir = %dir.display(), %error, "cannot update resolv.conf");
                    }
                    _ => {}
                }
            }
        }
        before = [before[1].take(), Some(host)];
        sleep(INTERVAL).await;
    }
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
    search.retain(|domain| !domain.is_empty() && domain != ".");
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

#[cfg(test)]
mod tests {
    use super::*;

    const HOST: &str = "# made by hand\nnameserver 127.0.0.1\nnameserver 10.0.0.2\n\
                        search old\nsearch a.example b.example\noptions ndots:2\n";

    fn list(words: &[&str]) -> Vec<String> {
        words.iter().map(ToString::to_string).collect()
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
}
