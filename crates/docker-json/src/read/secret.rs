//! Secrets, configs, and how a container refers to them.

use swarm_types::Sensitive;
use swarm_types::spec::secret::{
    ConfigReference, ConfigSpec, FileTarget, SecretReference, SecretSpec,
};

use super::{Object, ReadError, annotations, driver};

/// `SecretSpec`.
pub fn secret(spec: &Object<'_>) -> Result<SecretSpec, ReadError> {
    Ok(SecretSpec {
        annotations: annotations(spec)?,
        data: Sensitive::new(spec.bytes("Data")?),
        templating: driver(spec, "Templating")?,
        driver: driver(spec, "Driver")?,
    })
}

/// `ConfigSpec`.
pub fn config(spec: &Object<'_>) -> Result<ConfigSpec, ReadError> {
    Ok(ConfigSpec {
        annotations: annotations(spec)?,
        data: spec.bytes("Data")?,
        templating: driver(spec, "Templating")?,
    })
}

pub(super) fn secrets(container: &Object<'_>) -> Result<Vec<SecretReference>, ReadError> {
    let one = |it: &Object<'_>| {
        let id = it.text("SecretID")?;
        Ok(SecretReference {
            id: id.parse().map_err(|_| it.invalid("SecretID", "the id of a secret"))?,
            name: it.text("SecretName")?,
            target: file(&it.object("File")?)?,
        })
    };
    container.objects("Secrets")?.iter().map(one).collect()
}

pub(super) fn configs(container: &Object<'_>) -> Result<Vec<ConfigReference>, ReadError> {
    let one = |it: &Object<'_>| {
        let id = it.text("ConfigID")?;
        Ok(ConfigReference {
            id: id.parse().map_err(|_| it.invalid("ConfigID", "the id of a config"))?,
            name: it.text("ConfigName")?,
            target: it.some_object("File")?.as_ref().map(file).transpose()?,
        })
    };
    container.objects("Configs")?.iter().map(one).collect()
}

fn file(file: &Object<'_>) -> Result<FileTarget, ReadError> {
    Ok(FileTarget {
        name: file.text("Name")?,
        uid: file.text("UID")?,
        gid: file.text("GID")?,
        mode: file.integer("Mode")?,
    })
}
