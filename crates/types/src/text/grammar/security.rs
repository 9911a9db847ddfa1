//! `--security-opt`

use crate::apparmor;
use crate::spec::container::{Privileges, SeLinuxContext, Seccomp};

use super::InvalidValue;

/// Reads options such as `no-new-privileges`, `seccomp=unconfined` and `label=type:spc_t`. A seccomp
/// profile is its JSON, not the name of a file.
pub fn security_options(options: &[String]) -> Result<Privileges, InvalidValue> {
    let mut privileges = Privileges::default();
    for option in options {
        let unknown = || InvalidValue::from(format!("invalid --security-opt 2: {option:?}"));
        match option.split_once(['=', ':']).unwrap_or((option, "")) {
            ("no-new-privileges", "" | "true") => privileges.no_new_privileges = true,
            ("no-new-privileges", "false") => privileges.no_new_privileges = false,
            ("seccomp", "unconfined") => privileges.seccomp = Some(Seccomp::Unconfined),
            ("seccomp", "builtin") => privileges.seccomp = Some(Seccomp::Default),
            ("seccomp", profile) if profile.starts_with('{') => {
                privileges.seccomp = Some(Seccomp::Custom(profile.as_bytes().to_vec()));
            }
            ("apparmor", name) if !name.is_empty() => {
                apparmor::requested(name).clone_into(&mut privileges.apparmor_profile);
            }
            ("label", part) => {
                label(privileges.selinux.get_or_insert_default(), part).ok_or_else(unknown)?;
            }
            _ => return Err(unknown()),
        }
    }
    Ok(privileges)
}

fn label(context: &mut SeLinuxContext, part: &str) -> Option<()> {
    match part.split_once(':').unwrap_or((part, "")) {
        ("disable", "") => context.disable = true,
        ("user", value) => value.clone_into(&mut context.user),
        ("role", value) => value.clone_into(&mut context.role),
        ("type", value) => value.clone_into(&mut context.kind),
        ("level", value) => value.clone_into(&mut context.level),
        _ => return None,
    }
    Some(())
}
