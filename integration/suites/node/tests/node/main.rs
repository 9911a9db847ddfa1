//! One node, from outside: the real program, a real containerd, real containers.
//!
//! Each test has a node of its own in a network of its own. Nothing sleeps; what does not come
//! within the deadline fails with what was seen last, and the logs are kept.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod apps;
mod automatic;
mod backup_owner;
mod backup_repository;
mod backups;
mod clock_steps;
mod containers;
mod crashes;
mod damage;
mod default_backups;
mod digests;
mod expired;
mod figures;
mod firewall;
mod floods;
mod folders;
mod formats;
mod full;
mod growth;
mod host;
mod identity;
mod images;
mod jobs;
mod joins;
mod labels;
mod largest_specs;
mod leftovers;
mod locked;
mod lost_hosts;
mod managers;
mod memory;
mod mounts;
mod moved_tags;
mod mtu;
mod options;
mod output;
mod page;
mod payloads;
mod plans;
mod problems;
mod refusals;
mod restarts;
mod retention;
mod rival_servers;
mod roles;
mod rollback;
mod routes;
mod scale;
mod second_server;
mod services;
mod sidecars;
mod storms;
mod story;
mod stuck;
mod supervision;
mod tasks;
mod trials;
mod upgrade;
mod uplink;
mod users;
mod versions;
mod volumes;
mod workers;
mod writers;
