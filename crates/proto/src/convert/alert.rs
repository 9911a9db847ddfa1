//! Alerts.

use swarm_types::object::alert::{Alert, AlertKind, Delivery, SentProblem};

use crate::codec::{mirror, words};

mirror!(Alert {
    id: id,
    name: same,
    kind: word,
    faults_only: same,
    url: need,
    delivery: maybe,
    sent: list
});
mirror!(Delivery { error: same } as { since_ns = since: time });
mirror!(SentProblem { key: same, severity: word, text: same, incident: same });

words! {
    AlertKind { Json, Text, Heartbeat }
}
