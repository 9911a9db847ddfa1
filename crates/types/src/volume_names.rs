//! The names of volumes that Swarm derives from another name: copies, and anonymous volumes of services.
//!
//! Each begins with [`derived_prefix`] of its volume or service. Access checks reserve that prefix.

use crate::OperationId;
use crate::object::volume_operation::OperationKind;

/// Begins a placeholder in the name of a volume.
pub const PLACEHOLDER: &str = "{{";

/// The only placeholder that a deployer may use in the name of a volume. Others could expand to the name of
/// a reserved volume.
pub const SLOT: &str = "{{.Task.Slot}}";

/// Characters of a name that a derived name keeps. A name has at most 255.
const MAX_STEM: usize = 230;
/// Maximum number of characters of a path in the name of its anonymous volume.
const MAX_PATH_IN_NAME: usize = 100;
const HOST_FOLDER: &str = "host-folder.";
const STALE: &str = "stale-";
const INCOMING: &str = "incoming-";
const STANDBY: &str = "standby-";

/// The start of all names that are derived from this volume or service.
#[must_use]
pub fn derived_prefix(owner: &str) -> String {
    owner.chars().take(MAX_STEM).chain(['.']).collect()
}

/// The start of the names of the anonymous volumes of a slot.
#[must_use]
pub fn anonymous_prefix(service: &str, slot: u64) -> String {
    format!("{}{slot}.", derived_prefix(service))
}

/// `SERVICE.SLOT.PATH`, such as `shop_db.1.var-lib-mysql`. If the path has other characters than
/// letters, digits and `/`, a hash keeps the names of different paths apart.
#[must_use]
pub fn anonymous_name(service: &str, slot: u64, path: &str) -> String {
    name_for_path(anonymous_prefix(service, slot), path)
}

/// The start of the names of a stack's host folders, and of a fork's copies of them.
#[must_use]
pub fn folder_volume_prefix(stack: &str) -> String {
    if stack.is_empty() { HOST_FOLDER.to_owned() } else { format!("{stack}_{HOST_FOLDER}") }
}

/// Whether the name begins with the [`folder_volume_prefix`] of some stack.
#[must_use]
pub fn is_folder_volume_name(name: &str) -> bool {
    name.split_once(HOST_FOLDER).is_some_and(|(stack, _)| stack.is_empty() || stack.ends_with('_'))
}

/// The volume of a host folder, or of a fork's copy of it, such as `shop_host-folder.srv-shop-data`.
#[must_use]
pub fn folder_volume_name(stack: &str, path: &str) -> String {
    name_for_path(folder_volume_prefix(stack), path)
}

fn name_for_path(prefix: String, path: &str) -> String {
    let path = path.trim_matches('/');
    let letter = |it: char| if it.is_ascii_alphanumeric() { it } else { '-' };
    let readable: String = path.chars().take(MAX_PATH_IN_NAME).map(letter).collect();
    let name = prefix + &readable;
    if readable.replace('-', "/") == path {
        return name;
    }
    // FNV-1a. The names are stored, so this function must never change.
    let mix = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    format!("{name}.{:08x}", path.bytes().fold(0x811c_9dc5, mix))
}

/// The name of the copy that an operation makes on a node, such as `pg.standby-4fz0c1qx`.
#[must_use]
pub fn copy_name(volume: &str, kind: OperationKind, id: OperationId) -> String {
    let role = if kind == OperationKind::Standby { STANDBY } else { INCOMING };
    let id: String = id.as_str().chars().take(8).collect();
    format!("{}{role}{id}", derived_prefix(volume))
}

/// The name that a copy gets when another one replaces it, such as `pg.stale-1`.
#[must_use]
pub fn stale_name(volume: &str, number: u32) -> String {
    format!("{}{STALE}{number}", derived_prefix(volume))
}

/// Whether the name is a [`stale_name`].
#[must_use]
pub fn is_stale_name(name: &str) -> bool {
    let number = name.rsplit_once('.').and_then(|(_, suffix)| suffix.strip_prefix(STALE));
    number.is_some_and(|it| it.parse::<u32>().is_ok())
}

/// Whether `copy` has the name of an upload, a move or a restore of this volume.
#[must_use]
pub fn is_incoming_copy(copy: &str, volume: &str) -> bool {
    copy.starts_with(&(derived_prefix(volume) + INCOMING))
}

/// The volume in the name of a copy; `None` for other names.
#[must_use]
pub fn original(copy: &str) -> Option<&str> {
    let (volume, suffix) = copy.rsplit_once('.')?;
    [STALE, INCOMING, STANDBY].iter().any(|role| suffix.starts_with(role)).then_some(volume)
}

/// Whether two sources of mounts can name the same volume. A placeholder can stand for any text.
#[must_use]
pub fn overlap(left: &str, right: &str) -> bool {
    match (left.split_once(PLACEHOLDER), right.split_once(PLACEHOLDER)) {
        (None, None) => left == right,
        (Some((prefix, _)), None) => right.starts_with(prefix.trim_end()),
        (None, Some(_)) => overlap(right, left),
        (Some((first, _)), Some((second, _))) => overlap(left, second) || overlap(right, first),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_copy_names_its_volume() {
        let [standby, upload] = [OperationKind::Standby, OperationKind::Import]
            .map(|kind| copy_name("a.pg", kind, OperationId::MIN));
        let names = [stale_name("a.pg", 1), upload, standby, "a.pg.1.data".to_owned()];

        let found = names
            .each_ref()
            .map(|it| (original(it), is_stale_name(it), is_incoming_copy(it, "a.pg")));

        let pg = Some("a.pg");
        let expected =
            [(pg, true, false), (pg, false, true), (pg, false, false), (None, false, false)];
        assert_eq!(found, expected);
    }
}
