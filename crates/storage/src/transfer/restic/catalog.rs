//! Lists the volumes and images at an address. Neither restic nor a REST server lists repositories.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::{fs, io};

use serde::{Deserialize, Serialize};
use tempfile::NamedTempFile;

use super::{Repository, Root, Snapshot, folder};
use crate::transfer::Error;

const FILE: &str = "catalog.json";

/// The names in a backup of the cluster. The backup key does not seal them, so a restore with an
/// earlier key can read the newest catalog.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Catalog {
    /// The id of each volume, by its name.
    pub volumes: BTreeMap<String, String>,
    /// The images of the services, those of present specs first.
    pub images: Vec<String>,
}

impl Repository {
    /// Saves the sealed state as `/data/NAME`, together with its catalog.
    ///
    /// # Errors
    ///
    /// As [`Self::save_files`].
    pub async fn save_state(
        &self,
        name: &str,
        state: &Path,
        catalog: &Catalog,
    ) -> Result<Snapshot, Error> {
        let json = serde_json::to_vec(catalog);
        let written = folder::blocking(move || {
            let file = NamedTempFile::with_prefix("swarm-catalog-")?;
            fs::write(file.path(), json?)?;
            Ok(file)
        });
        let file = written.await.map_err(Error::io("write the catalog"))?;
        self.save_files(&[(name, state), (FILE, file.path())]).await
    }

    /// The catalog in a snapshot of [`Self::save_state`].
    ///
    /// # Errors
    ///
    /// As [`Self::load_file`].
    pub async fn catalog(&self, snapshot: &str) -> Result<Catalog, Error> {
        let file = NamedTempFile::with_prefix("swarm-catalog-");
        let file = file.map_err(Error::io("create a temporary file"))?;
        if let Err(error) = self.load_file(snapshot, FILE, file.path()).await {
            // Catalogs came together with the tags.
            let all = self.snapshots().await.unwrap_or_default();
            let has_none = all.iter().any(|it| it.id == snapshot && !it.has_origin());
            return if has_none { Ok(Catalog::default()) } else { Err(error) };
        }
        let read = move || Ok(serde_json::from_slice::<Catalog>(&fs::read(file.path())?)?);
        folder::blocking(read).await.map_err(Error::io("read the catalog"))
    }
}

impl Root {
    /// The names below `ADDRESS/volumes` if the address is a folder; none if it is a server.
    ///
    /// # Errors
    ///
    /// [`Error::Io`] if the folder cannot be read.
    pub async fn volume_folders(&self) -> Result<BTreeSet<String>, Error> {
        let parent = Path::new(&self.address).join("volumes");
        let list = move || -> io::Result<BTreeSet<String>> {
            let mut names = BTreeSet::new();
            if parent.is_absolute() && parent.try_exists()? {
                for entry in fs::read_dir(&parent)? {
                    let entry = entry?;
                    if let Ok(name) = entry.file_name().into_string()
                        && entry.path().is_dir()
                    {
                        names.insert(name);
                    }
                }
            }
            Ok(names)
        };
        folder::blocking(list).await.map_err(Error::io("list the backups of volumes"))
    }
}
