//! The entry for `integration/suites/fuzz`.

use std::rc::Rc;

use hickory_proto::op::Message;
use rand::SeedableRng;
use rand::rngs::StdRng;

use super::answer::{Asker, Reply, Transport, reply, server_failure};
use super::samples::{add_service, add_task, network};
use super::zone::Zone;

thread_local! {
    static ZONES: [Rc<Zone>; 1] = {
        let mut back = network("back", 1);
        add_service(&mut back, "web", Some([10, 0, 1, 2]), &["www"]);
        (3..50).for_each(|host| add_task(&mut back, "web", [10, 0, 1, host], true));
        [Rc::new(Zone::new(&back))]
    };
}

/// Answers any bytes. Panics unless each answer is a valid message with the id of the query.
pub fn answer(query: &[u8]) {
    let answers = [Transport::Udp, Transport::Tcp].map(|transport| {
        ZONES.with(|zones| {
            let asker = Asker { task: "task-3", zones, links: &Default::default() };
            match reply(query, transport, asker, &mut StdRng::seed_from_u64(1)) {
                Reply::Answer(answer) => Some(answer),
                Reply::Forward => server_failure(query),
                Reply::Ignore => None,
            }
        })
    });
    for answer in answers.into_iter().flatten() {
        assert!(Message::from_vec(&answer).is_ok() && answer[..2] == query[..2], "{answer:?}");
    }
}
