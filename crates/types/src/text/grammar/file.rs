//! Secrets and configs as files: `NAME`, or `source=NAME,target=PATH,uid=0,gid=0,mode=0444`.

use crate::spec::secret::FileTarget;

use super::{InvalidValue, fields};

/// Permission bits when none are given.
const MODE: u32 = 0o444;

/// A secret or config by name, and the file it appears as.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NamedFile {
    /// Name of the secret or config.
    pub name: String,
    /// Path, owner and permission bits in the container.
    pub target: FileTarget,
}

/// Reads one file.
pub fn file(text: &str) -> Result<NamedFile, InvalidValue> {
    let mut name = String::new();
    let mut mode = MODE;
    let zero = || "0".to_owned();
    let mut target = FileTarget { uid: zero(), gid: zero(), ..FileTarget::default() };
    let fields = fields(text)?;
    if let [only] = &fields[..]
        && !only.contains('=')
    {
        name.clone_from(only);
    } else {
        for field in &fields {
            let (key, value) = field
                .split_once('=')
                .ok_or_else(|| format!("invalid field '{field}' must be a key=value pair"))?;
            match key.to_lowercase().as_str() {
                "source" | "src" => value.clone_into(&mut name),
                "target" => value.clone_into(&mut target.name),
                "uid" => value.clone_into(&mut target.uid),
                "gid" => value.clone_into(&mut target.gid),
                "mode" => mode = self::mode(value)?,
                _ => {
                    return Err(format!(
                        "invalid field '{key}': expected source, target, uid, gid or mode"
                    )
                    .into());
                }
            }
        }
    }
    if name.is_empty() {
        return Err("source is required".into());
    }
    if target.name.is_empty() {
        target.name.clone_from(&name);
    }
    target.mode = mode;
    Ok(NamedFile { name, target })
}

/// Octal with a leading 0, as Docker reads it.
fn mode(text: &str) -> Result<u32, InvalidValue> {
    let number = match text.strip_prefix('0') {
        Some(octal) if !octal.is_empty() => {
            u32::from_str_radix(octal.trim_start_matches(['o', 'O']), 8)
        }
        _ => text.parse(),
    };
    let mode = number.ok().filter(|mode| *mode <= 0o7777);
    mode.ok_or_else(|| {
        format!("invalid mode '{text}': expected permission bits such as 0440").into()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_alone_is_a_file_of_that_name() {
        let read = file("site").unwrap();

        assert_eq!((read.name.as_str(), read.target.name.as_str()), ("site", "site"));
        assert_eq!((read.target.uid.as_str(), read.target.mode), ("0", 0o444));
    }

    #[test]
    fn the_long_form_names_owner_and_mode() {
        let read = file("source=site,target=/etc/site.conf,uid=7,gid=8,mode=0440").unwrap();

        let name = "/etc/site.conf".into();
        let uid = "7".into();
        let gid = "8".into();
        assert_eq!(read.target, FileTarget { name, uid, gid, mode: 0o440 });
        assert_eq!(file("src=site,mode=288").unwrap().target.mode, 0o440);
    }

    #[test]
    fn invalid_file_reference_is_refused() {
        for text in ["", "target=/a", "source=a,b", "source=a,mode=9x", "source=a,size=1"] {
            assert!(file(text).is_err(), "{text}");
        }
    }
}
