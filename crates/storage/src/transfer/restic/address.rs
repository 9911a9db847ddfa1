//! Addresses of repositories. Errors never repeat an address, because it may hold a password.

use crate::transfer::Error;

/// Backends with addresses `backend:URL`.
const URL_BACKENDS: [&str; 2] = ["s3", "rest"];
/// Backends with addresses `backend:bucket:path`.
const BUCKET_BACKENDS: [&str; 4] = ["b2", "azure", "gs", "swift"];
const SUPPORTED: &str = "use an absolute folder, or s3:, rest:, b2:, azure:, gs: or swift:";

pub(super) fn validate(address: &str) -> Result<(), Error> {
    let refuse =
        |reason: &str, advice: &str| Err(Error::invalid("backup repository", reason, advice));
    if address.contains(char::is_control) || address.split('/').any(|part| part == "..") {
        return refuse("the address contains `..` or a control character", "remove it");
    }
    if address.starts_with('/') {
        return Ok(());
    }
    let (backend, location) = address.split_once(':').unwrap_or_default();
    if ["sftp", "rclone"].contains(&backend) {
        return refuse(&format!("{backend}: needs files of the host"), SUPPORTED);
    }
    if !URL_BACKENDS.contains(&backend) && !BUCKET_BACKENDS.contains(&backend) {
        return refuse("unknown kind of address", SUPPORTED);
    }
    if location.contains(['@', '?', '#']) {
        return refuse(
            "the address contains credentials or a query, and all users can see it",
            "put \
             RESTIC_REST_USERNAME and RESTIC_REST_PASSWORD, or the keys of the storage, into the \
             backup secret",
        );
    }
    let url = location.strip_prefix("https://").or_else(|| location.strip_prefix("http://"));
    let location = url.unwrap_or(location).trim_matches('/');
    match backend {
        "rest" if url.is_none() || location.is_empty() => {
            refuse("the URL is incomplete", "write rest:https://HOST/PATH")
        }
        "s3" if !location.contains('/') => {
            refuse("the bucket is missing", "write s3:https://HOST/BUCKET")
        }
        _ if location.is_empty() || location.starts_with(':') => {
            refuse("the bucket is missing", &format!("write {backend}:BUCKET:/PATH"))
        }
        _ => Ok(()),
    }
}

/// The address of `path` below a valid `root`.
pub(super) fn join(root: &str, path: &str) -> String {
    let root = root.trim_end_matches('/');
    let (backend, location) = root.split_once(':').unwrap_or_default();
    let lacks_colon = BUCKET_BACKENDS.contains(&backend) && !location.contains(':');
    format!("{root}{}/{path}", if lacks_colon { ":" } else { "" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn join_any_backend_appends_to_path() {
        for (root, joined) in [
            ("/mnt/a:b/", "/mnt/a:b/cluster"),
            ("s3:host/bucket", "s3:host/bucket/cluster"),
            ("rest:http://host:8000/", "rest:http://host:8000/cluster"),
            ("b2:bucket", "b2:bucket:/cluster"),
            ("b2:bucket:path", "b2:bucket:path/cluster"),
            ("azure:box:/", "azure:box:/cluster"),
            ("gs:bucket:", "gs:bucket:/cluster"),
        ] {
            validate(root).unwrap();
            assert_eq!(join(root, "cluster"), joined);
        }
    }

    #[test]
    fn validate_bad_address_fails_without_repeating_it() {
        for (address, reason) in [
            ("hunter2", "unknown kind"),
            ("/mnt/../hunter2", "`..`"),
            ("sftp:me@host:/hunter2", "sftp: needs"),
            ("rest:https://me:hunter2@host/", "RESTIC_REST_PASSWORD"),
            ("rest:hunter2", "incomplete"),
            ("s3:https://hunter2/", "bucket is missing"),
            ("b2:", "bucket is missing"),
        ] {
            let error = validate(address).unwrap_err().to_string();
            assert!(error.contains(reason) && !error.contains("hunter2"), "{error}");
        }
    }
}
