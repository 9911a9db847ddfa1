//! The short forms of mounts: `--volume [SOURCE:]TARGET[:OPTIONS]` and `--tmpfs TARGET[:OPTIONS]`.

use crate::spec::mount::{
    BindOptions, Mount, MountKind, TmpfsOptions, VolumeOptions, clean_target,
};

use super::{InvalidValue, PROPAGATIONS, word};

/// At most one option of each group may be given. A propagation is a further group.
const OPTION_GROUPS: [&[&str]; 4] =
    [&["ro", "rw"], &["z", "Z"], &["nocopy"], &["consistent", "cached", "delegated"]];

/// The parts of `[SOURCE:]TARGET[:OPTIONS]`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ShortVolume<'a> {
    /// A path of the host or the name of a volume; empty for an anonymous volume.
    pub source: &'a str,
    /// Path in the container.
    pub target: &'a str,
    /// Separated by commas.
    pub options: &'a str,
}

impl<'a> ShortVolume<'a> {
    /// Splits the text, and checks none of its parts.
    pub fn split(text: &'a str) -> Result<Self, InvalidValue> {
        let (source, target, options) = match text.split(':').collect::<Vec<_>>()[..] {
            [target] if !target.is_empty() => ("", target, ""),
            [source, target] if !source.is_empty() => (source, target, ""),
            [source, target, options] if !source.is_empty() => (source, target, options),
            _ => return Err(format!("{text:?} is not [SOURCE:]TARGET[:OPTIONS]").into()),
        };
        Ok(Self { source, target, options })
    }

    /// Whether the source is a path of the host.
    #[must_use]
    pub fn is_bind(&self) -> bool {
        self.source.starts_with(['.', '/', '~'])
    }

    /// The mount. The errors have the words of the Docker Engine.
    pub fn mount(&self) -> Result<Mount, InvalidValue> {
        let options: Vec<&str> = self.options.split_terminator(',').collect();
        let group = |option: &&str| match word(option, &PROPAGATIONS) {
            Ok(_) => Some(OPTION_GROUPS.len()),
            Err(_) => OPTION_GROUPS.iter().position(|group| group.contains(option)),
        };
        let groups: Vec<_> = options.iter().map(group).collect();
        if groups.iter().enumerate().any(|(at, it)| it.is_none() || groups[..at].contains(it)) {
            return Err(format!("invalid mode: {}", self.options).into());
        }
        let propagation = options.iter().find_map(|it| word(it, &PROPAGATIONS).ok());
        let no_copy = options.contains(&"nocopy");
        let is_bind = self.is_bind();
        if !self.target.starts_with('/') {
            let target = self.target;
            return Err(self
                .invalid(&format!("invalid mount path: '{target}' mount path must be absolute")));
        }
        if clean_target(self.target).is_none() {
            return Err(self.invalid("invalid specification: destination can't be '/'"));
        }
        if is_bind && no_copy {
            return Err(self.invalid("field VolumeOptions must not be specified"));
        }
        if !is_bind && propagation.is_some() {
            return Err(self.invalid("field BindOptions must not be specified"));
        }
        let propagation = propagation.unwrap_or_default();
        let bind = BindOptions { propagation, create_mountpoint: true, ..BindOptions::default() };
        Ok(Mount {
            kind: if is_bind { MountKind::Bind } else { MountKind::Volume },
            source: self.source.to_owned(),
            target: self.target.to_owned(),
            read_only: options.contains(&"ro"),
            bind: is_bind.then_some(bind),
            volume: (!is_bind).then(|| VolumeOptions { no_copy, ..VolumeOptions::default() }),
            ..Mount::default()
        })
    }

    fn invalid(&self, why: &str) -> InvalidValue {
        let kind = if self.is_bind() { "bind" } else { "volume" };
        format!(
            "invalid volume specification: '{self}': invalid mount config for type {kind:?}: {why}"
        )
        .into()
    }
}

impl std::fmt::Display for ShortVolume<'_> {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let parts = [self.source, self.target, self.options];
        out.write_str(&parts.into_iter().filter(|it| !it.is_empty()).collect::<Vec<_>>().join(":"))
    }
}

/// A tmpfs with options such as `size=64m,mode=1777`. The runtime checks the options.
#[must_use]
pub fn tmpfs(target: &str, options: &str) -> Mount {
    let options = options.split(',').filter(|option| !option.is_empty());
    let options = options.map(|it| it.split('=').map(str::to_owned).collect()).collect();
    Mount {
        kind: MountKind::Tmpfs,
        target: target.to_owned(),
        tmpfs: Some(TmpfsOptions { options, ..TmpfsOptions::default() }),
        ..Mount::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::mount::Propagation;

    fn mount(text: &str) -> Result<Mount, String> {
        let volume = ShortVolume::split(text).map_err(|error| error.to_string())?;
        assert_eq!(volume.to_string(), text);
        volume.mount().map_err(|error| error.to_string())
    }

    #[test]
    fn source_decides_between_bind_and_volume() {
        let bind = mount("/:/host:ro,rslave").unwrap();
        let volume = mount("data:/data:nocopy,z").unwrap();

        assert_eq!((bind.kind, bind.read_only), (MountKind::Bind, true));
        assert_eq!(bind.bind.unwrap().propagation, Propagation::RSlave);
        assert_eq!((volume.kind, volume.volume.unwrap().no_copy), (MountKind::Volume, true));
        assert_eq!(mount("/data").unwrap().kind, MountKind::Volume);
    }

    #[test]
    fn invalid_volume_is_refused_with_its_reason() {
        for (text, reason) in [
            ("/a:/b:odd", "invalid mode: odd"),
            ("/a:/b:ro,rw", "invalid mode: ro,rw"),
            ("/a:/b:slave,shared", "invalid mode"),
            ("/a:b", "must be absolute"),
            ("/a:/b/..", "can't be '/'"),
            ("x:/a:rslave", "BindOptions"),
            ("/x:/a:nocopy", "VolumeOptions"),
            ("a:b:c:d", "is not [SOURCE:]"),
        ] {
            assert!(mount(text).unwrap_err().contains(reason), "{text}");
        }
    }
}
