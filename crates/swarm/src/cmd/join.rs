//! `swarm join [--token TOKEN] [--advertise-addr ...] [--availability ...] HOST[:PORT]`
//!
//! Prints whether the node joined as a worker or manager; with `-q` its id.

use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::time::Duration;

use anyhow::Context;
use swarm_client::{Client, Joining};
use swarm_types::Sensitive;
use swarm_types::defaults::PEER_PORT;
use swarm_types::spec::node::Availability;
use tokio::time::timeout;

use crate::flags::choices;
use crate::output::Printer;
use crate::terminal;

/// Time after which the command prints that it is still waiting.
const NOTICE_DELAY: Duration = Duration::from_secs(2);

#[derive(clap::Args, Debug)]
pub(crate) struct Join {
    /// Join token from `swarm join-token`; - reads it from stdin, which hides it from the process
    /// list. A worker needs none to find its manager at another address
    #[arg(long, value_name = "TOKEN", value_parser = secret)]
    token: Option<Sensitive>,
    /// Address at which the other nodes reach this one [default: the address that the managers see]
    #[arg(long, default_value = "", value_name = "IP|INTERFACE[:PORT]", hide_default_value = true)]
    advertise_addr: String,
    /// Address on which this node listens [default: that of `swarm daemon --listen-addr`]
    #[arg(long, default_value = "", value_name = "IP|INTERFACE[:PORT]", hide_default_value = true)]
    listen_addr: String,
    /// Address or interface for the traffic between containers [default: the advertised address]
    #[arg(long, default_value = "", value_name = "IP|INTERFACE", hide_default_value = true)]
    data_path_addr: String,
    /// Whether this node takes tasks: active, pause (no new tasks) or drain (no tasks at all)
    #[arg(
        long,
        default_value = "active",
        value_name = "AVAILABILITY",
        value_parser = choices::availability(),
        hide_possible_values = true
    )]
    availability: Availability,
    /// Address of any manager; the port is 2377 if none is given
    #[arg(value_name = "HOST[:PORT]")]
    manager: String,
}

pub(crate) async fn run(args: Join, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let token = args.token.unwrap_or_else(|| Sensitive::new(Vec::new()));
    let token = match token.expose() {
        b"-" => terminal::secret_line().context("read the join token from stdin")?,
        _ => token,
    };
    let joining = Joining {
        token,
        managers: vec![with_port(args.manager)],
        advertise: args.advertise_addr,
        listen: args.listen_addr,
        data_path: args.data_path_addr,
        availability: args.availability,
    };
    let mut join = pin!(client.join(&joining));
    let joined = match timeout(NOTICE_DELAY, &mut join).await {
        Ok(joined) => joined?,
        Err(_) => {
            out.note(format_args!("Waiting for the manager at {}...", joining.managers[0]));
            join.await?
        }
    };
    out.warn_once(&joined.warnings);
    if out.quiet() {
        return Ok(out.line(joined.node)?);
    }
    Ok(out.line(format_args!("This node joined a cluster as a {}.", joined.role.as_str()))?)
}

fn secret(text: &str) -> Result<Sensitive, std::convert::Infallible> {
    Ok(Sensitive::new(text.as_bytes().to_vec()))
}

/// Adds Docker's default port if the address has none.
pub(super) fn with_port(address: String) -> String {
    match address.parse::<IpAddr>() {
        Ok(ip) => SocketAddr::new(ip, PEER_PORT).to_string(),
        Err(_) if address.contains(':') && !address.ends_with(']') => address,
        Err(_) => format!("{address}:{PEER_PORT}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manager_address_without_port_uses_default() {
        for (typed, meant) in [
            ("192.0.2.1", "192.0.2.1:2377"),
            ("192.0.2.1:99", "192.0.2.1:99"),
            ("manager", "manager:2377"),
            ("manager:99", "manager:99"),
            ("2001:db8::1", "[2001:db8::1]:2377"),
            ("[2001:db8::1]", "[2001:db8::1]:2377"),
            ("[2001:db8::1]:99", "[2001:db8::1]:99"),
        ] {
            assert_eq!(with_port(typed.to_owned()), meant);
        }
    }
}
