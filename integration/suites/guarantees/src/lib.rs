//! The protocol between the witness and the judge. `README.md` describes both.
//!
//! A witness opens a TCP connection for each [`Report`], and sends it as one line of JSON. The judge
//! answers with one [`Reply`].

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The port on which a witness answers HTTP requests with its [`Release`].
pub const PORT: u16 = 8000;

/// The number of rows in a store, by the id of the witness that wrote them.
pub type Rows = BTreeMap<usize, usize>;

/// What a witness does. Its variable `MODE` has the name in kebab case.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Mode {
    /// Serves, and exits with 143 at SIGTERM.
    #[default]
    Serve,
    /// Serves, and exits with 0 at SIGTERM.
    ExitZero,
    /// Serves after 4 s.
    Slow,
    /// Listens on another port than [`PORT`].
    OtherPort,
    /// Exits with 1 before it opens its store.
    Crash,
    /// Exits with 1 after its first row.
    CrashAfterWrite,
    /// Deletes all rows and exits with 1, as a bad migration does.
    DropRows,
    /// Serves for 4 s, and exits with 1.
    CrashLate,
    /// Exits with 0 at once, as a migration does.
    Complete,
}

impl Mode {
    /// `None` for an unknown name.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        serde_json::from_value(name.into()).ok()
    }

    /// Whether the witness exits with 1 before it serves.
    #[must_use]
    pub const fn fails_at_once(self) -> bool {
        matches!(self, Self::Crash | Self::CrashAfterWrite | Self::DropRows)
    }

    /// Whether the witness serves until it is stopped.
    #[must_use]
    pub const fn is_healthy(self) -> bool {
        matches!(self, Self::Serve | Self::ExitZero | Self::Slow)
    }
}

/// The `VOLUME` of a witness's image. The file `/volume` has the name in lower case.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ImageVolume {
    /// The path at which the compose file mounts the store.
    Mounted,
    /// Another path. The witness still uses its store.
    Scratch,
    /// Another path, which the witness uses instead of its store.
    Moved,
}

impl ImageVolume {
    /// `None` for an unknown name.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        serde_json::from_value(name.into()).ok()
    }

    /// Its path in the container.
    #[must_use]
    pub const fn path(self) -> &'static str {
        match self {
            Self::Mounted => "/data",
            Self::Scratch => "/cache",
            Self::Moved => "/moved",
        }
    }
}

/// The volume of an image, at the start of a witness that has no store at that path.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Declared {
    /// What the image declares.
    pub volume: ImageVolume,
    /// No earlier witness had used it.
    pub was_empty: bool,
}

/// The code and the settings that a witness finds in its container. Missing texts are empty.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Release {
    /// The variable `PROJECT`.
    pub stack: String,
    /// The variable `SERVICE`: its name in the compose file.
    pub service: String,
    /// The file `/image`: the tag of its image, or of the base of its build. Higher is newer.
    pub image: u32,
    /// The file `/source`, which a build adds.
    pub source: String,
    /// The variable `VALUE`.
    pub value: String,
    /// The file `/run/secrets/key`.
    pub secret: String,
    /// The variable `STORE`: the name of the volume at `/data`, or `./FOLDER`.
    pub store: String,
    /// The variable `MODE`.
    pub mode: Mode,
}

/// A store at the moment when a witness opened it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Found {
    /// The witness has the image of a database: the file `/database` exists.
    pub is_server: bool,
    /// Its rows.
    pub rows: Rows,
    /// The image that wrote last; 0 for a new store.
    pub image: u32,
    /// The ids of the other witnesses that had it open.
    pub writers: Vec<usize>,
}

/// A message of a witness. All but the first begin with its id.
#[derive(Debug, Serialize, Deserialize)]
pub enum Report {
    /// The first message. The witness opens its store only after the reply. The number is from the file
    /// `/build`: it tells apart the images that one tag of the registry has had, and is 0 for a loaded image.
    Started(Release, usize),
    /// It has looked into the volume of its image.
    Initialized(usize, Declared),
    /// It has read its store.
    Opened(usize, Found),
    /// It serves, and acknowledges this total of its own rows. Sent four times a second.
    Serving(usize, usize),
    /// Its store lacks rows that it has acknowledged. It exits with 1.
    LostRows(usize),
    /// It deletes all rows after the reply, and exits with 1.
    Dropping(usize),
    /// It was asked to stop, and keeps its store open for the seconds in its variable `DRAIN`.
    Draining(usize),
    /// It exits with this code.
    Exited(usize, u8),
}

/// The judge's answer.
#[derive(Debug, Serialize, Deserialize)]
pub struct Reply {
    /// The id of the witness.
    pub id: usize,
    /// What the witness must do instead of serving.
    pub mishap: Option<Mishap>,
}

/// An order of the judge to a serving witness.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Mishap {
    /// Exit with 1.
    Crash,
    /// Delete all rows, and exit with 1.
    DropRows,
}
