//! The small answers of the calls under `/containers`.

use serde::Serialize;

use super::{Time, omit_empty, or_null};

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Created {
    pub id: String,
    pub warnings: Vec<String>,
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Updated {
    #[serde(serialize_with = "or_null")]
    pub warnings: Vec<String>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Waited {
    #[serde(serialize_with = "omit_empty")]
    pub error: Option<WaitError>,
    pub status_code: i64,
}

#[derive(PartialEq, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct WaitError {
    pub message: String,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Pruned {
    #[serde(serialize_with = "or_null")]
    pub containers_deleted: Vec<String>,
    pub space_reclaimed: u64,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Top {
    pub processes: Vec<Vec<String>>,
    pub titles: Vec<String>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct FileChange {
    /// 0 for a modified file, 1 for an added one, and 2 for a deleted one.
    pub kind: u8,
    pub path: String,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PathStat {
    pub name: String,
    pub size: u64,
    /// Go's `os.FileMode`.
    pub mode: u32,
    pub mtime: Time,
    pub link_target: String,
}
