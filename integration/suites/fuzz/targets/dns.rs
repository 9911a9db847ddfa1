//! A query of a container to the name server of its node.

#![no_main]

libfuzzer_sys::fuzz_target!(|query: &[u8]| swarm_net::dns::fuzz::answer(query));
