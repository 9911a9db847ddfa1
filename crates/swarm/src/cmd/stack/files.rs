//! Reads compose files, and the files and variables that they mention.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::Context;
use rustix::fs::{Mode, OFlags};
use swarm_compose::{ClientHost, Dialect, Project, Source, dotenv};

/// Maximum size of a file. Managers accept much less for a secret, a config or a compose file.
const MAX_FILE_BYTES: u64 = 16 << 20;
/// Maximum total size of all files. A file counts each time it is mentioned: files that include
/// each other many times would otherwise take hours.
const MAX_TOTAL_BYTES: u64 = 64 << 20;
/// Minimum size that each file counts as.
const MIN_FILE_BYTES: u64 = 4 << 10;
/// The only device that files may mention. It stands for an empty file.
const EMPTY: &str = "/dev/null";
/// The variable that names a project, and that gives its files the name which was chosen.
const PROJECT_NAME: &str = "COMPOSE_PROJECT_NAME";
/// Default names of compose files, in order of preference.
const NAMES: [&str; 4] =
    ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];

/// The files and variables that this process can read.
#[derive(Debug, Default)]
pub(crate) struct Environment {
    /// Variables of the `.env` file. Variables of the process take precedence.
    dotenv: BTreeMap<String, String>,
    /// The value of [`PROJECT_NAME`], once it is chosen.
    project_name: Option<String>,
    /// Number of bytes read so far; see [`MAX_TOTAL_BYTES`].
    read: AtomicU64,
}

impl ClientHost for Environment {
    fn variable(&self, name: &str) -> Option<String> {
        let chosen = self.project_name.clone().filter(|_| name == PROJECT_NAME);
        chosen.or_else(|| std::env::var(name).ok()).or_else(|| self.dotenv.get(name).cloned())
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let text = limited(open(path)?)?;
        let size = (text.len() as u64).max(MIN_FILE_BYTES);
        if self.read.fetch_add(size, Ordering::Relaxed) + size > MAX_TOTAL_BYTES {
            let text = format!("the files together are larger than {} MiB", MAX_TOTAL_BYTES >> 20);
            return Err(io::Error::other(text));
        }
        Ok(text)
    }
}

/// Opens a file that a compose file mentions. Refuses FIFOs and devices: reading them could block
/// or never end.
fn open(path: &Path) -> io::Result<File> {
    let is_allowed = |found: &fs::Metadata| {
        let empty = fs::metadata(EMPTY).map(|it| it.rdev()).ok();
        found.is_file() || (found.rdev() != 0 && Some(found.rdev()) == empty)
    };
    let refusal = || io::Error::other("it is no regular file: copy its content to one");
    // Checked before opening, because opening a device can have side effects. Checked again
    // afterwards, because the file may have been replaced.
    if !is_allowed(&fs::metadata(path)?) {
        return Err(refusal());
    }
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = File::from(rustix::fs::open(path, flags, Mode::empty())?);
    if is_allowed(&file.metadata()?) { Ok(file) } else { Err(refusal()) }
}

fn limited(from: impl Read) -> io::Result<Vec<u8>> {
    let mut text = Vec::new();
    from.take(MAX_FILE_BYTES + 1).read_to_end(&mut text)?;
    if text.len() as u64 > MAX_FILE_BYTES {
        return Err(io::Error::other(format!("larger than {} MiB", MAX_FILE_BYTES >> 20)));
    }
    Ok(text)
}

/// Reads compose files; `-` is stdin. Also returns the folder of the first file, to which relative
/// paths in the files refer.
pub(crate) fn read(files: &[String]) -> anyhow::Result<(Vec<Source>, PathBuf)> {
    let mut sources = Vec::new();
    for file in files {
        // Unlike other files, this one may be a pipe, as in `-c <(command)`.
        let text =
            if file == "-" { limited(io::stdin()) } else { File::open(file).and_then(limited) };
        let text = text.with_context(|| format!("read {file}"))?;
        sources.push(Source { name: file.clone(), text });
    }
    Ok((sources, folder(files)?))
}

/// The folder of a project with these compose files.
pub(crate) fn folder(files: &[String]) -> anyhow::Result<PathBuf> {
    let first = files.first().filter(|file| *file != "-");
    let folder = first.and_then(|file| Path::new(file).parent()).unwrap_or(Path::new(""));
    std::path::absolute(Path::new(".").join(folder)).context("find the folder")
}

/// A project as the Compose Specification defines it: the compose files of a folder, a name and
/// variables.
#[derive(clap::Args, Debug)]
pub(crate) struct ProjectArgs {
    /// Compose file; may be repeated [default: compose.yaml or docker-compose.yml in this or a
    /// parent folder, and the override file next to it]
    #[arg(long = "file", short, value_name = "FILE")]
    files: Vec<String>,
    /// Name of the stack [default: `name` in the file, or else the name of its folder]
    #[arg(long, short, value_name = "NAME")]
    project_name: Option<String>,
}

impl ProjectArgs {
    /// The compose files, the first of which is in the folder of the project.
    pub(crate) fn files(&self) -> anyhow::Result<Vec<String>> {
        if self.files.is_empty() { found() } else { Ok(self.files.clone()) }
    }

    /// Reads the project. Also returns its name and its variables.
    pub(crate) fn load(&self) -> anyhow::Result<(Project, String, Environment)> {
        let (sources, folder) = read(&self.files()?)?;
        let (name, environment) =
            project_environment(&sources, &folder, self.project_name.clone())?;
        anyhow::ensure!(!name.is_empty(), "the folder's name has no letters: pass --project-name");
        let project = swarm_compose::load(sources, &folder, &environment, Dialect::Compose, true)?;
        Ok((project, name, environment))
    }
}

/// Returns the name of a project, which may be empty, and the variables that its files see.
pub(super) fn project_environment(
    sources: &[Source],
    folder: &Path,
    given_name: Option<String>,
) -> anyhow::Result<(String, Environment)> {
    let environment = environment(folder)?;
    let given_name = given_name.or_else(|| environment.variable(PROJECT_NAME));
    let mut name = normalized(&given_name.unwrap_or_default());
    if name.is_empty() {
        name = normalized(&swarm_compose::project_name(sources, &environment)?);
    }
    if name.is_empty() {
        let folder = folder.canonicalize().context("find the folder")?;
        name = normalized(&folder.file_name().unwrap_or_default().to_string_lossy());
    }
    Ok((name.clone(), Environment { project_name: Some(name), ..environment }))
}

/// Returns the given profiles, or those of `COMPOSE_PROFILES` if none are given.
pub(crate) fn profiles(given: &[String], environment: &Environment) -> Vec<String> {
    if !given.is_empty() {
        return given.to_vec();
    }
    let all = environment.variable("COMPOSE_PROFILES").unwrap_or_default();
    all.split(',').filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

/// Reads the variables of the `.env` file in the folder, if there is one.
fn environment(folder: &Path) -> anyhow::Result<Environment> {
    let path = folder.join(".env");
    let process = Environment::default();
    let text = match process.read(&path) {
        Ok(text) => text,
        Err(why) if why.kind() == io::ErrorKind::NotFound => return Ok(process),
        Err(why) => return Err(why).with_context(|| format!("read {}", path.display())),
    };
    let variables = dotenv(&path.to_string_lossy(), &text, &|name| process.variable(name))?;
    Ok(Environment { dotenv: variables, ..process })
}

/// Finds the compose file of this folder or the nearest parent, and the override file next to it.
fn found() -> anyhow::Result<Vec<String>> {
    let here = std::env::current_dir().context("find the folder")?;
    let file = here
        .ancestors()
        .find_map(|folder| NAMES.iter().map(|name| folder.join(name)).find(|file| file.is_file()));
    let file = file.with_context(|| {
        format!("no compose file in {} or above: expected {}", here.display(), NAMES.join(" or "))
    })?;
    let to_text = |path: PathBuf| path.to_string_lossy().into_owned();
    let beside = ["yml", "yaml"].map(|ending| file.with_extension(format!("override.{ending}")));
    let beside = beside.into_iter().find(|file| file.is_file());
    Ok([Some(file), beside].into_iter().flatten().map(to_text).collect())
}

/// Normalizes a name as Docker Compose does: lower-case letters, digits, `-` and `_`, with a letter
/// or digit first.
fn normalized(name: &str) -> String {
    let name = name.to_lowercase();
    let allowed = name.chars().filter(|letter| {
        letter.is_ascii_lowercase() || letter.is_ascii_digit() || matches!(letter, '-' | '_')
    });
    allowed.collect::<String>().trim_start_matches(['-', '_']).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_those_of_compose() {
        for (folder, expected) in [("My Shop.1", "myshop1"), ("_shop-a_b", "shop-a_b"), ("…", "")]
        {
            assert_eq!(normalized(folder), expected);
        }
    }

    /// The names are those of `docker compose config`.
    #[test]
    fn files_see_the_project_name() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("shop")).unwrap();
        for (flag, first, second, expected) in [
            (None, "", "", "shop"),
            (None, "name: Top", "", "top"),
            (None, "name: top", "name: second", "second"),
            (None, "name: ${COMPOSE_PROJECT_NAME:-default}", "", "default"),
            (Some("flag"), "name: Top", "", "flag"),
            (Some("flag"), "name: ${COMPOSE_PROJECT_NAME:?}", "", "flag"),
        ] {
            let write = |(file, top)| {
                let services = "services: {web: {build: ., image: '${COMPOSE_PROJECT_NAME:?}'}}";
                let file = dir.path().join(file);
                fs::write(&file, format!("{top}\n{services}")).unwrap();
                file.display().to_string()
            };
            let files = [("shop/a.yaml", first), ("shop/b.yaml", second)].map(write).into();
            let args = ProjectArgs { files, project_name: flag.map(str::to_owned) };

            let (mut project, name, _) = args.load().unwrap();

            assert_eq!(name, expected);
            assert_eq!(project.name_builds(&name)[0].image, expected);
        }
    }

    #[test]
    fn a_large_input_is_not_read_to_its_end() {
        assert!(limited(io::repeat(b'x')).unwrap_err().to_string().contains("larger than 16 MiB"));
    }

    #[test]
    fn files_that_never_end_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        fs::write(at("file"), "x").unwrap();
        std::os::unix::fs::symlink("/dev/zero", at("link")).unwrap();
        let made = std::process::Command::new("mkfifo").arg(at("fifo")).status().unwrap();
        assert!(made.success());
        let environment = Environment::default();

        for (path, expected) in [(at("file"), "x"), (EMPTY.into(), "")] {
            assert_eq!(environment.read(&path).unwrap(), expected.as_bytes());
        }
        for path in [at("fifo"), at("link"), "/dev/zero".into(), at(".")] {
            let refusal = environment.read(&path).unwrap_err().to_string();
            assert!(refusal.contains("no regular file"), "{path:?}: {refusal}");
        }
    }

    #[test]
    fn repeated_file_references_hit_read_limit() {
        let environment = Environment::default();

        let read = (0..100_000).take_while(|_| environment.read(EMPTY.as_ref()).is_ok()).count();

        assert_eq!(read as u64, MAX_TOTAL_BYTES / MIN_FILE_BYTES);
    }
}
