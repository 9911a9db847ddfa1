//! The fields of BuildKit's protocol that the node reads or writes.
//!
//! Source: `control.proto`, `worker.proto`, `policy.proto` and `auth.proto` of BuildKit. The numbers are the same
//! from version 0.13 to 0.35.

use std::collections::BTreeMap;

use prost::Message;

pub(super) type Attrs = BTreeMap<String, String>;

#[derive(Message)]
pub(super) struct InfoResponse {
    #[prost(message, required, tag = "1")]
    pub(super) buildkit: BuildkitVersion,
}

#[derive(Message)]
pub(super) struct BuildkitVersion {
    #[prost(string, tag = "2")]
    pub(super) version: String,
}

#[derive(Message)]
pub(super) struct SolveRequest {
    #[prost(string, tag = "3")]
    pub(super) legacy_exporter: String,
    #[prost(btree_map = "string, string", tag = "4")]
    pub(super) legacy_exporter_attrs: Attrs,
    #[prost(string, tag = "5")]
    pub(super) session: String,
    #[prost(btree_map = "string, string", tag = "7")]
    pub(super) frontend_attrs: Attrs,
    #[prost(message, repeated, tag = "13")]
    pub(super) exporters: Vec<Exporter>,
}

impl SolveRequest {
    /// The numbers of the fields above.
    pub(super) const TAGS: [u32; 5] = [3, 4, 5, 7, 13];
    /// The number of the field that has a [`Policy`].
    pub(super) const POLICY_TAG: u32 = 12;
}

#[derive(Message)]
pub(super) struct Exporter {
    #[prost(string, tag = "1")]
    pub(super) kind: String,
    #[prost(btree_map = "string, string", tag = "2")]
    pub(super) attrs: Attrs,
}

#[derive(Message)]
pub(super) struct SolveResponse {
    #[prost(btree_map = "string, string", tag = "1")]
    pub(super) attrs: Attrs,
}

#[derive(Message)]
pub(super) struct Policy {
    #[prost(message, repeated, tag = "2")]
    pub(super) rules: Vec<Rule>,
}

#[derive(Message)]
pub(super) struct Rule {
    #[prost(int32, tag = "1")]
    pub(super) action: i32,
    #[prost(message, required, tag = "2")]
    pub(super) selector: Selector,
    #[prost(message, required, tag = "3")]
    pub(super) update: Update,
}

impl Rule {
    pub(super) const CONVERT: i32 = 2;
}

#[derive(Message)]
pub(super) struct Selector {
    #[prost(string, tag = "1")]
    pub(super) identifier: String,
    #[prost(int32, tag = "2")]
    pub(super) match_type: i32,
}

impl Selector {
    pub(super) const REGEX: i32 = 2;
}

#[derive(Message)]
pub(super) struct Update {
    #[prost(string, tag = "1")]
    pub(super) identifier: String,
}

#[derive(Message)]
pub(super) struct Credentials {
    #[prost(string, tag = "1")]
    pub(super) username: String,
    #[prost(string, tag = "2")]
    pub(super) secret: String,
}

#[derive(Message)]
pub(super) struct PruneRequest {
    #[prost(string, repeated, tag = "1")]
    pub(super) filters: Vec<String>,
    #[prost(bool, tag = "2")]
    pub(super) all: bool,
    #[prost(int64, tag = "3")]
    pub(super) keep_ns: i64,
    #[prost(uint64, tag = "4")]
    pub(super) keep_bytes: u64,
    #[prost(uint64, tag = "5")]
    pub(super) max_used_bytes: u64,
    #[prost(uint64, tag = "6")]
    pub(super) min_free_bytes: u64,
}

impl PruneRequest {
    /// Whether the request has no filter and no limit.
    pub(super) fn is_unconditional(&self) -> bool {
        self.filters.iter().all(String::is_empty)
            && self.keep_ns == 0
            && [self.keep_bytes, self.max_used_bytes, self.min_free_bytes] == [0; 3]
    }
}

#[derive(Message)]
pub(super) struct DiskUsageResponse {
    #[prost(message, repeated, tag = "1")]
    pub(super) records: Vec<UsageRecord>,
}

#[derive(Message)]
pub(super) struct UsageRecord {
    #[prost(string, tag = "1")]
    pub(super) id: String,
    /// Negative while it is unknown.
    #[prost(int64, tag = "4")]
    pub(super) size_bytes: i64,
}
