//! `/containers/{id}/archive`, `/export` and `/changes`: the files of a container.

use axum::body::Body;
use axum::extract::{Extension, Path};
use axum::http::{HeaderValue, StatusCode};
use axum::response::Response;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use swarm_client::{ClientError, LocalTask, RefusalCode};
use swarm_proto::field;
use swarm_proto::v1::FileStat;
use swarm_proto::v1::file_change::Kind;
use swarm_proto::v1::write_files_request::Header;
use swarm_types::Timestamp;

use super::super::{Api, Shared};
use super::{find, own};
use crate::http::ApiError;
use crate::http::query::Query;
use crate::http::reply::{self, Outcome};
use crate::http::{body, stream};
use crate::schema::container_calls::{FileChange, PathStat};

/// Header with the path's file metadata.
const STAT: &str = "x-docker-container-path-stat";

/// `HEAD`: the metadata of a path.
pub(crate) async fn stat(
    Extension(api): Shared,
    Path(name): Path<String>,
    query: Query,
) -> Outcome {
    let task = here(&api, &name).await?.task;
    let path = path(&query)?;
    let stat = api.client.file_stat(task.id, path).await.map_err(in_container(&name, path))?;
    with_stat(reply::done()?, &stat)
}

/// `GET`: a file or directory as a tar.
pub(crate) async fn read(
    Extension(api): Shared,
    Path(name): Path<String>,
    query: Query,
) -> Outcome {
    let task = here(&api, &name).await?.task;
    let path = path(&query)?;
    let (stat, tar) =
        api.client.read_files(task.id, Some(path)).await.map_err(in_container(&name, path))?;
    with_stat(stream::tar(tar), &stat)
}

/// `PUT`: a tar, unpacked into a directory.
pub(crate) async fn write(
    Extension(api): Shared,
    Path(name): Path<String>,
    query: Query,
    body: Body,
) -> Outcome {
    let task = here(&api, &name).await?.task;
    let path = path(&query)?;
    let to = Header {
        container: field::put_id(task.id),
        path: path.to_owned(),
        keep_kinds: query.flag("noOverwriteDirNonDir"),
        for_user: query.flag("copyUIDGID"),
    };
    let mut tar = body::reader(body);
    api.client.write_files(to, &mut tar).await.map_err(in_container(&name, path))?;
    reply::done()
}

/// The whole root file system as a tar, without volumes.
pub(crate) async fn export(Extension(api): Shared, Path(name): Path<String>) -> Outcome {
    let task = here(&api, &name).await?.task;
    let (_, tar) = api.client.read_files(task.id, None).await?;
    Ok(stream::tar(tar))
}

/// The files that differ from the image.
pub(crate) async fn changes(Extension(api): Shared, Path(name): Path<String>) -> Outcome {
    let task = here(&api, &name).await?.task;
    let changes = api.client.file_changes(task.id).await?;
    let rendered = changes.iter().map(|change| {
        let kind = match change.kind() {
            Kind::Unspecified | Kind::Modified => 0,
            Kind::Added => 1,
            Kind::Deleted => 2,
        };
        FileChange { kind, path: change.path.clone() }
    });
    reply::json(&(!changes.is_empty()).then(|| rendered.collect::<Vec<_>>()))
}

/// The container of that name, if it is on this node.
pub(super) async fn here(api: &Api, wanted: &str) -> Result<LocalTask, ApiError> {
    let task = find(api, wanted).await?;
    let local = own(&api.client).await?.into_iter().find(|local| local.task.id == task.id);
    local.ok_or_else(|| {
        ApiError::not_supported(format!(
            "container {} is on another node, and its files are served there only: run the command on \
             that node",
            task.name()
        ))
    })
}

/// Puts the caller's name for the container into a missing-file error. The node only knows the id.
fn in_container(name: &str, path: &str) -> impl FnOnce(ClientError) -> ApiError {
    move |error| match error.refusal_code() {
        Some(RefusalCode::FileMissing) => ApiError::new(
            StatusCode::NOT_FOUND,
            format!("Could not find the file {path} in container {name}"),
        ),
        _ => error.into(),
    }
}

fn path(query: &Query) -> Result<&str, ApiError> {
    match query.text("path") {
        "" => Err(ApiError::invalid("bad parameter: 'path' cannot be empty")),
        path => Ok(path),
    }
}

fn with_stat(mut response: Response, stat: &FileStat) -> Outcome {
    let stat = PathStat {
        name: stat.name.clone(),
        size: stat.size_bytes,
        mode: go_mode(stat.mode),
        mtime: Timestamp(stat.modified_at_ns).into(),
        link_target: stat.link_target.clone(),
    };
    let value =
        HeaderValue::try_from(STANDARD.encode(serde_json::to_vec(&stat).unwrap_or_default()));
    let value = value.map_err(|error| {
        ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, format!("describe the file: {error}"))
    })?;
    response.headers_mut().insert(STAT, value);
    Ok(response)
}

/// Type and permissions of a file as Go has them.
fn go_mode(mode: u32) -> u32 {
    const DEVICE: u32 = 1 << 26;
    let kind = match mode & 0o170_000 {
        0o040_000 => 1 << 31,
        0o120_000 => 1 << 27,
        0o060_000 => DEVICE,
        0o020_000 => DEVICE | 1 << 21,
        0o010_000 => 1 << 25,
        0o140_000 => 1 << 24,
        _ => 0,
    };
    let special = [(0o4000, 1 << 23), (0o2000, 1 << 22), (0o1000, 1 << 20)];
    let special = special.into_iter().filter(|(bit, _)| mode & bit != 0);
    special.fold(kind | mode & 0o777, |all, (_, bit)| all | bit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_mode_uses_go_type_bits() {
        assert_eq!(go_mode(0o100_644), 0o644);
        assert_eq!(go_mode(0o041_777), 1 << 31 | 1 << 20 | 0o777);
        assert_eq!(go_mode(0o120_777), 1 << 27 | 0o777);
        assert_eq!(go_mode(0o104_755), 1 << 23 | 0o755);
        assert_eq!(go_mode(0o020_666), 1 << 26 | 1 << 21 | 0o666);
    }
}
