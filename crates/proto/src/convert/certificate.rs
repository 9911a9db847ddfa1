//! Certificates of host names.

use swarm_types::object::certificate::{
    AcmeAccount, Attempts, Certificate, CertificateSource, Issued, KeyPair,
};

use crate::codec::{mirror, words};

words! { CertificateSource { Acme, Internal, Secret } }

mirror!(Certificate {
    id: id,
    meta: need,
    annotations: need,
    issued: maybe,
    attempts: maybe,
} as { unused_since_ns = unused_since: maybe_time });
mirror!(Issued {
    pair: need,
    names: same,
    source: word,
    source_id: same,
} as { not_before_ns = not_before: time, not_after_ns = not_after: time });
mirror!(Attempts {
    inputs_hash: same,
    checks: same,
    orders: same,
    fault: maybe_fault,
} as { last_at_ns = last_at: time, retry_at_ns = retry_at: maybe_time });
mirror!(KeyPair { chain: same, key: need });
mirror!(AcmeAccount { key: need, thumbprint: same, root_digest: same });
