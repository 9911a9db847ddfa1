//! The links of one task on cluster networks.

use std::io;
use std::os::fd::BorrowedFd;

use ipnetwork::Ipv4Network;

use crate::error::NetError;
use crate::netlink::route::{self, Address, Link, Mac, Pair, RouteSocket};
use crate::overlay::BRIDGE;
use crate::sysctl::LINK_DEFAULTS;
use crate::{apply, names, sysctl};

/// Desired state of one link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TaskLink<'a> {
    /// The task.
    pub(crate) id: &'a str,
    /// Name of the link in the task's namespace.
    pub(crate) name: String,
    pub(crate) address: Ipv4Network,
    pub(crate) mac: Mac,
    pub(crate) mtu: u32,
}

/// One step inside the task's namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Op {
    /// Removes the remains of a pair of links, then creates it.
    Create,
    AddAddress,
    DeleteAddress(Ipv4Network),
    Up,
}

/// Compares the link with its desired state. If the hardware address differs, the link belongs to
/// an earlier request.
fn diff(wanted: &TaskLink<'_>, link: Option<&Link>, addresses: &[Address]) -> Vec<Op> {
    let Some(link) = link.filter(|link| link.mac == Some(wanted.mac)) else {
        return vec![Op::Create, Op::AddAddress, Op::Up];
    };
    let own = addresses.iter().filter(|one| one.link == link.index).map(|one| one.network);
    let (right, wrong): (Vec<_>, Vec<_>) = own.partition(|one| *one == wanted.address);
    let mut ops: Vec<Op> = wrong.into_iter().map(Op::DeleteAddress).collect();
    ops.extend(right.is_empty().then_some(Op::AddAddress));
    ops.extend((!link.up).then_some(Op::Up));
    ops
}

/// Creates or corrects a link between the task's namespace `inside`, which is the thread's, and the
/// overlay's namespace. Returns true if the link is new.
pub(crate) fn sync(
    inside: &mut RouteSocket,
    netns: BorrowedFd<'_>,
    overlay: &mut RouteSocket,
    link: &TaskLink<'_>,
) -> Result<bool, NetError> {
    let failed = |source| NetError::kernel(format!("connect {} of {}", link.name, link.id), source);
    let found = route::link(inside, &link.name).map_err(failed)?;
    let addresses = route::addresses(inside).map_err(failed)?;
    let ops = diff(link, found.as_ref(), &addresses);
    for op in &ops {
        step(inside, netns, overlay, link, *op).map_err(failed)?;
    }
    Ok(ops.contains(&Op::Create))
}

fn step(
    inside: &mut RouteSocket,
    netns: BorrowedFd<'_>,
    overlay: &mut RouteSocket,
    link: &TaskLink<'_>,
    op: Op,
) -> io::Result<()> {
    let index = |inside: &mut RouteSocket| -> io::Result<u32> {
        Ok(route::link(inside, &link.name)?.ok_or(io::ErrorKind::NotFound)?.index)
    };
    let message = match op {
        Op::Create => return create(inside, netns, overlay, link),
        Op::AddAddress => route::add_address(index(inside)?, link.address),
        Op::DeleteAddress(address) => route::delete_address(index(inside)?, address),
        Op::Up => route::set_up(&link.name),
    };
    inside.send([message])
}

fn create(
    inside: &mut RouteSocket,
    netns: BorrowedFd<'_>,
    overlay: &mut RouteSocket,
    link: &TaskLink<'_>,
) -> io::Result<()> {
    let end = names::link(link.id);
    apply::absent(inside.send([route::delete_link(&link.name)]))?;
    apply::absent(overlay.send([route::delete_link(&end)]))?;
    // Set the defaults before the link exists, so that the link starts with them. The task may
    // change its own settings later.
    for (name, value) in LINK_DEFAULTS {
        sysctl::write(name, value)?;
    }
    let bridge = route::link(overlay, BRIDGE)?.ok_or(io::ErrorKind::NotFound)?;
    let pair = Pair {
        name: &end,
        alias: link.id,
        master: bridge.index,
        netns,
        inside: &link.name,
        mac: link.mac,
        mtu: Some(link.mtu),
    };
    overlay.send(route::create_pair(&pair))
}

/// Waits until the overlay's bridge forwards frames of the task's link.
pub(crate) fn await_port(overlay: &mut RouteSocket, id: &str) -> Result<(), NetError> {
    let done = apply::await_port(overlay, &names::link(id));
    done.map_err(|source| NetError::kernel(format!("connect {id}"), source))
}

/// Removes the task's link from an overlay.
pub(crate) fn remove(overlay: &mut RouteSocket, id: &str) -> Result<(), NetError> {
    let done = apply::absent(overlay.send([route::delete_link(&names::link(id))]));
    done.map_err(|source| NetError::kernel(format!("disconnect {id}"), source))
}

/// Removes the task's link from an overlay, but leaves the task's end up. The outer end moves into the
/// task's namespace `netns`, where it stays down.
pub(crate) fn retire(
    overlay: &mut RouteSocket,
    id: &str,
    netns: BorrowedFd<'_>,
) -> Result<(), NetError> {
    let failed = |source| NetError::kernel(format!("disconnect {id}"), source);
    let Some(end) = route::link(overlay, &names::link(id)).map_err(failed)? else { return Ok(()) };
    apply::absent(overlay.send([route::move_link(end.index, netns, names::RETIRED)]))
        .map_err(failed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wanted() -> TaskLink<'static> {
        let address = "10.0.1.3/24".parse().unwrap();
        TaskLink { id: "a", name: "eth0".to_owned(), address, mac: [2, 66, 10, 0, 1, 3], mtu: 1450 }
    }

    #[test]
    fn a_link_that_is_right_is_left_alone() {
        let link = Link { index: 2, up: true, mac: Some([2, 66, 10, 0, 1, 3]), ..Link::default() };
        let address = Address { link: 2, network: wanted().address };
        let stale = Address { link: 2, network: "10.0.1.9/24".parse().unwrap() };

        assert_eq!(diff(&wanted(), Some(&link), &[address]), []);
        assert_eq!(
            diff(&wanted(), Some(&link), &[address, stale]),
            [Op::DeleteAddress(stale.network)]
        );
    }

    #[test]
    fn a_link_of_an_earlier_address_is_made_anew() {
        let link = Link { index: 2, up: true, mac: Some([2, 66, 10, 0, 1, 9]), ..Link::default() };

        assert_eq!(diff(&wanted(), Some(&link), &[])[0], Op::Create);
    }
}
