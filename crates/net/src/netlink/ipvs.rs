//! Virtual services of IPVS, the kernel's load balancer. One function for each request.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::net::Ipv4Addr;

use rtnetlink::packet_core::{NLM_F_ACK, NLM_F_DUMP};

use super::conntrack::{Connection, Flow, TCP};
use super::message::{Message, find, number};
use super::nft::expr::Port;
use super::socket::Socket;

const NEW_SERVICE: u8 = 1;
const DEL_SERVICE: u8 = 3;
const GET_SERVICE: u8 = 4;
const NEW_DEST: u8 = 5;
const SET_DEST: u8 = 6;
const DEL_DEST: u8 = 7;
const GET_DEST: u8 = 8;
const SET_CONFIG: u8 = 12;

const SERVICE: u16 = 1;
const DEST: u16 = 2;

/// Attributes of a destination.
const WEIGHT: u16 = 4;
const ACTIVE_CONNECTIONS: u16 = 7;

/// Maximum number of changes in one message, because the kernel buffers all answers.
const PART: usize = 500;

/// The destinations of a virtual service, with their weights. A destination with weight 0 keeps its
/// connections and gets no new ones.
pub(crate) type Destinations = BTreeMap<Ipv4Addr, u32>;

/// One change. A destination has the same port as its service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    AddService(Port),
    DeleteService(Port),
    AddDestination(Port, Ipv4Addr),
    SetWeight(Port, Ipv4Addr, u32),
    DeleteDestination(Port, Ipv4Addr),
}

/// The TCP connections through the virtual services of the calling thread's namespace. Netlink does not
/// list them, and the kernel's table has those of all namespaces.
pub(crate) fn connections() -> io::Result<Vec<Connection>> {
    match File::open("/proc/thread-self/net/ip_vs_conn") {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        file => {
            let lines = BufReader::new(file?).lines();
            lines.filter_map(|line| line.map(|line| parse(&line)).transpose()).collect()
        }
    }
}

/// Reads `TCP CLIENT PORT VIRTUAL PORT DESTINATION PORT STATE SECONDS`, with hexadecimal addresses and
/// ports. `None` for the header, other protocols and IPv6.
fn parse(line: &str) -> Option<Connection> {
    let mut words = line.split_whitespace();
    words.next().filter(|protocol| *protocol == "TCP")?;
    let mut socket = || {
        let address = u32::from_str_radix(words.next()?, 16).ok()?;
        Some((Ipv4Addr::from(address).into(), u16::from_str_radix(words.next()?, 16).ok()?))
    };
    let client = socket()?;
    let service = socket()?;
    let destination = socket()?;
    let call = Flow { from: client, to: service };
    let reply = Flow { from: destination, to: client };
    let mut connection = Connection::new(TCP, call, reply);
    connection.closed = matches!(words.next()?, "LAST_ACK" | "TIME_WAIT" | "CLOSE");
    Some(connection)
}

/// The virtual services at one address.
#[derive(Debug)]
pub(crate) struct Ipvs {
    socket: Socket,
    /// Number of the netlink protocol. The kernel chooses it when it loads the module.
    family: u16,
    address: Ipv4Addr,
}

impl Ipvs {
    /// Opens a socket in the namespace of the calling thread, and loads the module if necessary.
    /// The error is `NotFound` if the kernel lacks IPVS.
    pub(crate) fn open(address: Ipv4Addr) -> io::Result<Self> {
        const CONTROL: u16 = 16;
        const GET_FAMILY: [u8; 4] = [3, 2, 0, 0];
        let mut socket = Socket::open_generic()?;
        let answers = socket.ask(Message::new(CONTROL, 0, &GET_FAMILY).text(2, "IPVS"))?;
        let family = answers.first().and_then(|answer| answer.body.get(4..));
        let family = family.and_then(|attributes| find(attributes, 1).try_into().ok());
        let family = u16::from_ne_bytes(family.ok_or(io::ErrorKind::NotFound)?);
        Ok(Self { socket, family, address })
    }

    /// Sets the timeout of idle TCP connections.
    pub(crate) fn set_tcp_timeout(&mut self, seconds: u32) -> io::Result<()> {
        let message = self.message(SET_CONFIG, NLM_F_ACK);
        self.socket.send(vec![message.attr(4, &seconds.to_ne_bytes())])
    }

    /// Every virtual service with its destinations.
    pub(crate) fn services(&mut self) -> io::Result<BTreeMap<Port, Destinations>> {
        let answers = self.socket.ask(self.message(GET_SERVICE, NLM_F_DUMP))?;
        let ports = answers.iter().filter_map(|answer| {
            let service = find(answer.body.get(4..)?, SERVICE);
            let protocol = u8::try_from(short(find(service, 2), u16::from_ne_bytes)?).ok()?;
            let is_ours = address(find(service, 3)) == Some(self.address);
            is_ours.then_some((protocol, short(find(service, 4), u16::from_be_bytes)?))
        });
        let ports: Vec<Port> = ports.collect();
        ports.into_iter().map(|port| Ok((port, self.destinations(port, WEIGHT)?))).collect()
    }

    /// The number of connections to each destination that neither end has closed.
    pub(crate) fn active(&mut self, port: Port) -> io::Result<BTreeMap<Ipv4Addr, u32>> {
        self.destinations(port, ACTIVE_CONNECTIONS)
    }

    /// Reads one numeric attribute of each destination.
    fn destinations(&mut self, port: Port, kind: u16) -> io::Result<BTreeMap<Ipv4Addr, u32>> {
        let question = self.message(GET_DEST, NLM_F_DUMP);
        let question = question.nest(SERVICE, |service| self.name(service, port));
        let answers = self.socket.ask(question)?;
        let destination = |body: &[u8]| {
            let found = find(body.get(4..)?, DEST);
            Some((address(find(found, 1))?, number(find(found, kind), 0)))
        };
        Ok(answers.iter().filter_map(|answer| destination(&answer.body)).collect())
    }

    /// Carries out `changes` in order. Stops at the first error.
    pub(crate) fn apply(&mut self, changes: &[Change]) -> io::Result<()> {
        for part in changes.chunks(PART) {
            let messages = part.iter().map(|change| self.change(*change)).collect();
            self.socket.send(messages)?;
        }
        Ok(())
    }

    fn change(&self, change: Change) -> Message {
        let of = |command, port| {
            let message = self.message(command, NLM_F_ACK);
            message.nest(SERVICE, |service| self.name(service, port))
        };
        match change {
            Change::AddService(port) => self
                .message(NEW_SERVICE, NLM_F_ACK)
                .nest(SERVICE, |service| in_turn(self.name(service, port))),
            Change::DeleteService(port) => of(DEL_SERVICE, port),
            Change::AddDestination(port, ip) => {
                of(NEW_DEST, port).nest(DEST, |dest| destination(dest, port, ip, 1))
            }
            Change::SetWeight(port, ip, weight) => {
                of(SET_DEST, port).nest(DEST, |dest| destination(dest, port, ip, weight))
            }
            Change::DeleteDestination(port, ip) => {
                of(DEL_DEST, port).nest(DEST, |dest| destination(dest, port, ip, 0))
            }
        }
    }

    fn message(&self, command: u8, flags: u16) -> Message {
        Message::new(self.family, flags, &[command, 1, 0, 0])
    }

    /// The attributes that identify a service.
    fn name(&self, service: Message, port: Port) -> Message {
        const IPV4: u16 = 2;
        let (protocol, number) = port;
        service
            .attr(1, &IPV4.to_ne_bytes())
            .attr(2, &u16::from(protocol).to_ne_bytes())
            .attr(3, &padded(self.address))
            .attr(4, &number.to_be_bytes())
    }
}

/// The settings of a round-robin service without client affinity.
fn in_turn(service: Message) -> Message {
    let no_flags = [0_u32.to_ne_bytes(), u32::MAX.to_ne_bytes()].concat();
    service.text(6, "rr").attr(7, &no_flags).attr(8, &[0; 4]).attr(9, &[255; 4])
}

fn destination(dest: Message, port: Port, ip: Ipv4Addr, weight: u32) -> Message {
    const TRANSLATE: u32 = 0;
    let (_, number) = port;
    dest.attr(1, &padded(ip))
        .attr(2, &number.to_be_bytes())
        .attr(3, &TRANSLATE.to_ne_bytes())
        .attr(WEIGHT, &weight.to_ne_bytes())
        // No limit on the number of connections.
        .attr(5, &[0; 4])
        .attr(6, &[0; 4])
}

/// An IPv4 address in a field with the size of an IPv6 address.
fn padded(address: Ipv4Addr) -> [u8; 16] {
    let [a, b, c, d] = address.octets();
    [a, b, c, d, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]
}

fn address(value: &[u8]) -> Option<Ipv4Addr> {
    let four: [u8; 4] = value.get(..4)?.try_into().ok()?;
    Some(four.into())
}

fn short(value: &[u8], read: fn([u8; 2]) -> u16) -> Option<u16> {
    value.try_into().ok().map(read)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_are_read_as_the_kernel_shows_them() {
        let header =
            "Pro FromIP   FPrt ToIP     TPrt DestIP   DPrt State       Expires PEName PEData";
        let open = "TCP C0000209 D431 A9FE0702 1F90 0AFF000C 1F90 ESTABLISHED  431999";
        let closed = "TCP C0000209 D432 A9FE0702 1F90 0AFF000C 1F90 TIME_WAIT        80";
        let datagrams = "UDP C0000209 D433 A9FE0702 1F90 0AFF000C 1F90 UDP             299";

        let found = [header, open, closed, datagrams].map(parse);

        let client = [192, 0, 2, 9].into();
        let call = |port| Flow { from: (client, port), to: ([169, 254, 7, 2].into(), 8080) };
        let reply = |port| Flow { from: ([10, 255, 0, 12].into(), 8080), to: (client, port) };
        let connection = |port| Connection::new(TCP, call(port), reply(port));
        let mut closed = connection(54_322);
        closed.closed = true;
        assert_eq!(found, [None, Some(connection(54_321)), Some(closed), None]);
    }
}
