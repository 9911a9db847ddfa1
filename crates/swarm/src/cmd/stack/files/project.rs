//! Finds the files, the variables and the name of a project by the rules of Docker Compose.
//!
//! `docs/reference/compose.md` lists each flag and variable.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use swarm_compose::{ClientHost, Dialect, Project, Source, dotenv};

use super::{Environment, folder, limited, read};

/// The variable that names a project, and that gives its files the name which was chosen.
pub(super) const PROJECT_NAME: &str = "COMPOSE_PROJECT_NAME";
const FILE: &str = "COMPOSE_FILE";
const ENV_FILES: &str = "COMPOSE_ENV_FILES";
const DISABLE_ENV_FILE: &str = "COMPOSE_DISABLE_ENV_FILE";
/// Variables for features of Compose that Swarm lacks.
const WITHOUT_EFFECT: [&str; 13] = [
    "COMPOSE_ANSI",
    "COMPOSE_BAKE",
    "COMPOSE_COMPATIBILITY",
    "COMPOSE_CONVERT_WINDOWS_PATHS",
    "COMPOSE_EXPERIMENTAL",
    "COMPOSE_EXPERIMENTAL_GIT_REMOTE",
    "COMPOSE_EXPERIMENTAL_OCI_REMOTE",
    "COMPOSE_EXPERIMENTAL_WATCH_TAR",
    "COMPOSE_IGNORE_ORPHANS",
    "COMPOSE_MENU",
    "COMPOSE_PARALLEL_LIMIT",
    "COMPOSE_PROGRESS",
    "COMPOSE_STATUS_STDOUT",
];
/// The default file with variables.
const DOTENV: &str = ".env";
/// Default names of compose files, in order of preference.
const NAMES: [&str; 4] =
    ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];
/// Default names of override files, in order of preference.
const OVERRIDES: [&str; 4] = [
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
];

/// A project as the Compose Specification defines it: the compose files of a folder, a name and
/// variables.
#[derive(clap::Args, Debug, Default)]
pub(crate) struct ProjectArgs {
    /// Compose file; may be repeated [default: COMPOSE_FILE, or else compose.yaml or
    /// docker-compose.yml in this or a parent folder, and the override file next to it]
    #[arg(long = "file", short, value_name = "FILE")]
    files: Vec<String>,
    /// Name of the stack [default: COMPOSE_PROJECT_NAME, `name` in the file, or the name of its folder]
    #[arg(long, short, value_name = "NAME")]
    project_name: Option<String>,
    /// Read variables from this file instead of .env; may be repeated [default: COMPOSE_ENV_FILES]
    #[arg(long = "env-file", value_name = "FILE")]
    env_files: Vec<PathBuf>,
    /// Folder from which relative paths start [default: that of the first compose file]
    #[arg(long, value_name = "DIR")]
    project_directory: Option<PathBuf>,
}

/// A project whose compose files are read, but not yet interpreted.
pub(crate) struct Located {
    /// Empty if there is no compose file and no given name.
    pub(crate) name: String,
    /// Empty if there is no compose file.
    pub(crate) sources: Vec<Source>,
    pub(crate) environment: Environment,
    pub(crate) warnings: Vec<String>,
}

impl ProjectArgs {
    /// The project of these files, as `--file` names them.
    pub(crate) fn of_files(files: &[String]) -> Self {
        Self { files: files.to_vec(), ..Self::default() }
    }

    /// Whether the current folder has compose files, or variables that may name some. Any other `.env` may
    /// belong to another program.
    pub(crate) fn has_default_files() -> bool {
        let host = Environment::default();
        [FILE, ENV_FILES].iter().any(|name| host.variable(name).is_some())
            || has_text(&host, Path::new(DOTENV), FILE)
            || std::env::current_dir().is_ok_and(|here| !found(&here).is_empty())
    }

    /// Reads the project. Also returns its name and its variables.
    pub(crate) fn load(&self) -> anyhow::Result<(Project, String, Environment)> {
        let located = self.locate()?;
        ensure!(!located.sources.is_empty(), no_file(&located.environment.folder));
        located.check_name()?;
        let mut project = located.load()?;
        project.warnings.splice(..0, located.warnings);
        Ok((project, located.name, located.environment))
    }

    /// Finds the project. Of its compose files, only `name` must be valid. Files may be pipes, so a
    /// command calls this or [`Self::load`] once.
    pub(crate) fn locate(&self) -> anyhow::Result<Located> {
        let (environment, warnings) = self.environment()?;
        let (sources, _) = read(&environment.files)?;
        let (name, environment) = self.with_name(&sources, environment)?;
        Ok(Located { name, sources, environment, warnings })
    }

    /// Chooses the name of the project, which its files then see as a variable.
    pub(crate) fn with_name(
        &self,
        sources: &[Source],
        environment: Environment,
    ) -> anyhow::Result<(String, Environment)> {
        let given = self.project_name.clone().filter(|name| !name.is_empty());
        let mut name = given.or_else(|| environment.variable(PROJECT_NAME)).unwrap_or_default();
        ensure!(
            name == normalized(&name),
            "invalid project name {name:?}: use only lower-case letters, digits, - and _, and begin \
             with a letter or digit"
        );
        if name.is_empty() {
            name = normalized(&swarm_compose::project_name(sources, &environment)?);
        }
        if name.is_empty() && !sources.is_empty() {
            let folder = environment.folder.canonicalize().context("find the folder")?;
            name = normalized(&folder.file_name().unwrap_or_default().to_string_lossy());
        }
        Ok((name.clone(), Environment { project_name: Some(name), ..environment }))
    }

    /// Chooses the compose files and the folder, and reads the variables. Also returns warnings.
    pub(crate) fn environment(&self) -> anyhow::Result<(Environment, Vec<String>)> {
        let mut it = Environment::default();
        let mut env_files = self.env_files.clone();
        if env_files.is_empty() {
            let listed = it.variable(ENV_FILES).unwrap_or_default();
            env_files.extend(listed.split(',').filter(|it| !it.is_empty()).map(PathBuf::from));
        }
        let reads_dotenv = env_files.is_empty() && !it.is_on(DISABLE_ENV_FILE)?;
        let mut warnings = Vec::new();
        for file in &env_files {
            it.dotenv = variables_after(it.dotenv, file, &mut warnings)?;
        }
        let given_folder = self.project_directory.as_deref().map(std::path::absolute);
        let given_folder = given_folder.transpose().context("find the folder")?;
        if let Some(folder) = &given_folder {
            ensure!(
                folder.is_dir(),
                "invalid --project-directory: {} is not a folder",
                folder.display()
            );
        }
        let start = given_folder.clone().map_or_else(std::env::current_dir, Ok);
        let start = start.context("find the folder")?;
        let found = found(&start);
        if reads_dotenv && self.files.is_empty() && it.variable(FILE).is_none() {
            // A `.env` can name the compose files. It then also wins over the `.env` beside them.
            let default = if found.is_empty() { None } else { folder(&found).ok() };
            for folder in [Some(&start), default.as_ref()].into_iter().flatten() {
                // A file without this variable may belong to another program, and have another syntax.
                if has_text(&it, &folder.join(DOTENV), FILE) {
                    let variables = it.dotenv_of(folder, &mut warnings)?;
                    if variables.contains_key(FILE) {
                        it.dotenv = variables;
                        break;
                    }
                }
            }
        }
        let names_files = reads_dotenv && !it.dotenv.is_empty();
        it.files = if self.files.is_empty() {
            it.listed_files()?.unwrap_or(found)
        } else {
            self.files.clone()
        };
        it.folder = given_folder.map_or_else(|| folder(&it.files), Ok)?;
        if reads_dotenv {
            let mut own = it.dotenv_of(&it.folder, &mut warnings)?;
            own.append(&mut it.dotenv);
            it.dotenv = own;
            // Compose 2.26 does not read this file, but Compose 5 does.
            let is_elsewhere = it.folder.canonicalize().ok() != start.canonicalize().ok();
            if self.files.is_empty() && !names_files && is_elsewhere && start.join(DOTENV).is_file()
            {
                warnings.push(format!(
                    "./.env is not read: the folder of the project is {}; name it with --env-file",
                    it.folder.display()
                ));
            }
        }
        // A `.env` may have been read twice.
        let mut seen = BTreeSet::new();
        warnings.retain(|it| seen.insert(it.clone()));
        warnings.extend(it.ignored_variables());
        Ok((it, warnings))
    }
}

impl Located {
    /// Fails unless the project has a name.
    pub(crate) fn check_name(&self) -> anyhow::Result<()> {
        ensure!(
            !self.name.is_empty() || !self.sources.is_empty(),
            no_file(&self.environment.folder)
        );
        ensure!(!self.name.is_empty(), "the folder's name has no letters: pass --project-name");
        Ok(())
    }

    /// Interprets the compose files.
    pub(crate) fn load(&self) -> anyhow::Result<Project> {
        let sources = self.sources.clone();
        let host = &self.environment;
        Ok(swarm_compose::load(sources, &host.folder, host, Dialect::Compose, true)?)
    }

    /// Interprets the compose files, and leaves their variables in place.
    pub(crate) fn load_without_variables(&self) -> anyhow::Result<Project> {
        let sources = self.sources.clone();
        let host = &self.environment;
        Ok(swarm_compose::load(sources, &host.folder, host, Dialect::Compose, false)?)
    }
}

impl Environment {
    /// Whether `COMPOSE_REMOVE_ORPHANS` asks for `--prune`.
    pub(crate) fn removes_orphans(&self) -> anyhow::Result<bool> {
        let removes = self.is_on("COMPOSE_REMOVE_ORPHANS")?;
        ensure!(
            !removes || !self.is_on("COMPOSE_IGNORE_ORPHANS")?,
            "conflicting variables: COMPOSE_REMOVE_ORPHANS and COMPOSE_IGNORE_ORPHANS; unset one"
        );
        Ok(removes)
    }

    /// The variables to add for a program that reads the compose files and the `.env` of the folder by
    /// itself. Those of a `.env` that the project does not use become empty.
    pub(crate) fn exported(&self) -> BTreeMap<OsString, String> {
        // The program reports an invalid file itself.
        let unused = self.dotenv_of(&self.folder, &mut Vec::new()).unwrap_or_default();
        let names = unused.keys().chain(self.dotenv.keys()).map(String::as_str);
        let names = names.filter(|name| std::env::var_os(name).is_none()).chain([PROJECT_NAME]);
        names.map(|name| (name.into(), self.variable(name).unwrap_or_default())).collect()
    }

    /// For `stack deploy`, which reads no `.env`: a warning about the variables that the compose files have
    /// asked for in vain, and that the `.env` beside them or in the working directory sets.
    pub(crate) fn dotenv_hint(&self, folder: &Path) -> Option<String> {
        let mut names = BTreeSet::new();
        for folder in [folder, Path::new(".")] {
            // An invalid file may belong to another program.
            let variables = Self::default().dotenv_of(folder, &mut Vec::new()).unwrap_or_default();
            names.extend(variables.into_keys().filter(|name| self.unset().contains(name)));
        }
        let names = Vec::from_iter(names).join(", ");
        (!names.is_empty()).then(|| {
            format!(
                "{DOTENV} sets {names}, but as in Docker, `stack deploy` does not read that file: \
                 export the variables first, or use `swarm up`"
            )
        })
    }

    /// Reads a switch. An empty one is off.
    fn is_on(&self, name: &str) -> anyhow::Result<bool> {
        match self.variable(name).unwrap_or_default().to_lowercase().as_str() {
            "1" | "t" | "true" | "y" => Ok(true),
            "" | "0" | "f" | "false" | "n" => Ok(false),
            other => bail!("invalid value of {name}: {other:?}; use true or false"),
        }
    }

    /// The files of `COMPOSE_FILE`; `None` if it is not set.
    fn listed_files(&self) -> anyhow::Result<Option<Vec<String>>> {
        let Some(listed) = self.variable(FILE) else { return Ok(None) };
        let separator = self.variable("COMPOSE_PATH_SEPARATOR").filter(|it| !it.is_empty());
        let files = listed.split(separator.as_deref().unwrap_or(":"));
        let files: Vec<String> = files.map(str::to_owned).collect();
        for file in &files {
            ensure!(
                file == "-" || Path::new(file).exists(),
                "{FILE} names a missing file: {file:?}; its paths start from the working directory"
            );
        }
        Ok(Some(files))
    }

    /// The variables in the `.env` of a folder, if it has one.
    fn dotenv_of(
        &self,
        folder: &Path,
        warnings: &mut Vec<String>,
    ) -> anyhow::Result<BTreeMap<String, String>> {
        let file = folder.join(DOTENV);
        // Python's virtual environments are often folders of this name.
        if file.is_dir() || file.try_exists().is_ok_and(|exists| !exists) {
            return Ok(BTreeMap::new());
        }
        let text = self.read(&file).with_context(|| format!("read {}", file.display()))?;
        Ok(dotenv(
            BTreeMap::new(),
            &file.to_string_lossy(),
            &text,
            &|name| self.variable(name),
            warnings,
        )?)
    }

    /// A warning for each variable of Compose that is set but has no effect.
    fn ignored_variables(&self) -> Vec<String> {
        let unknown = WITHOUT_EFFECT.iter().filter(|name| self.variable(name).is_some());
        let unknown = unknown.map(|name| format!("{name} has no effect in Swarm"));
        let late =
            [ENV_FILES, DISABLE_ENV_FILE].into_iter().filter(|it| self.dotenv.contains_key(*it));
        let late =
            late.map(|name| format!("{name} has no effect in an env file: set it in the shell"));
        unknown.chain(late).collect()
    }
}

/// Adds the variables of a file to those of `earlier` files. The file may be a pipe.
fn variables_after(
    earlier: BTreeMap<String, String>,
    file: &Path,
    warnings: &mut Vec<String>,
) -> anyhow::Result<BTreeMap<String, String>> {
    let text = File::open(file).and_then(limited);
    let text = text.with_context(|| format!("read the env file {}", file.display()))?;
    Ok(dotenv(earlier, &file.to_string_lossy(), &text, &|name| std::env::var(name).ok(), warnings)?)
}

fn has_text(host: &Environment, file: &Path, text: &str) -> bool {
    host.read(file).is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains(text))
}

/// The compose file of this folder or the nearest parent, and the override file next to it.
fn found(start: &Path) -> Vec<String> {
    let first = |folder: &Path, names: [&str; 4]| {
        names.iter().map(|name| folder.join(name)).find(|file| file.is_file())
    };
    let files = start
        .ancestors()
        .find_map(|folder| Some([Some(first(folder, NAMES)?), first(folder, OVERRIDES)]));
    files.into_iter().flatten().flatten().map(|it| it.to_string_lossy().into_owned()).collect()
}

fn no_file(folder: &Path) -> String {
    format!("no compose file in {} or above: expected {}", folder.display(), NAMES.join(" or "))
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
    use std::fs;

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
            let project_name = flag.map(str::to_owned);
            let args = ProjectArgs { files, project_name, ..ProjectArgs::default() };

            let (mut project, name, _) = args.load().unwrap();

            assert_eq!(name, expected);
            assert_eq!(project.name_builds(&name)[0].image, expected);
        }
    }

    #[test]
    fn builder_gets_the_env_files_and_no_value_of_the_replaced_dotenv() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        fs::write(at("compose.yaml"), "name: shop").unwrap();
        fs::write(at(".env"), "SHOP_DB=production\nSHOP_KEY=production").unwrap();
        fs::write(at("a.env"), "SHOP_DB=a").unwrap();
        fs::write(at("b.env"), "SHOP_DB=${SHOP_DB}b").unwrap();
        let args = ProjectArgs {
            env_files: vec![at("a.env"), at("b.env")],
            project_directory: Some(dir.path().to_owned()),
            ..ProjectArgs::default()
        };

        let exported = args.locate().unwrap().environment.exported();

        let expected = [(PROJECT_NAME, "shop"), ("SHOP_DB", "ab"), ("SHOP_KEY", "")];
        assert_eq!(exported, expected.map(|(name, value)| (name.into(), value.to_owned())).into());
    }
}
