//! `swarm stack config -c FILE [-c FILE] [--skip-interpolation]`
//!
//! Prints the merged compose file to stdout, and the requirements for the nodes to stderr. Works
//! without a daemon.

use swarm_compose::{Dialect, Project};

use super::files::{self, Environment, ProjectArgs};
use crate::output::Printer;

#[derive(clap::Args, Debug)]
pub(crate) struct Config {
    /// Compose file; - reads stdin. May be repeated: later files override the first
    #[arg(
        long = "compose-file",
        short = 'c',
        value_name = "FILE",
        value_delimiter = ',',
        required = true
    )]
    files: Vec<String>,
    /// Do not replace variables
    #[arg(long)]
    skip_interpolation: bool,
}

pub(crate) fn run(args: &Config, out: &mut Printer) -> anyhow::Result<()> {
    let (sources, folder) = files::read(&args.files)?;
    let load = |environment: &Environment, dialect| {
        swarm_compose::load(
            sources.clone(),
            &folder,
            environment,
            dialect,
            !args.skip_interpolation,
        )
    };
    let project = ProjectArgs::of_files(&args.files);
    let as_up = project
        .environment()
        .and_then(|(environment, _)| project.with_name(&sources, environment))
        .and_then(|(_, environment)| Ok(load(&environment, Dialect::Compose)?));
    let shell = Environment::default();
    let as_stack = load(&shell, Dialect::Stack);
    shell.dotenv_hint(&folder).iter().for_each(|hint| out.warn(hint));
    let project = match (as_stack, as_up) {
        (Ok(project), _) => project,
        (Err(refusal), Ok(project)) => {
            out.warn(format_args!(
                "Only `swarm up` accepts these files, not `stack deploy`: {refusal}"
            ));
            project
        }
        (Err(refusal), Err(_)) => return Err(refusal.into()),
    };
    project.warnings.iter().for_each(|warning| out.warn(warning));
    let settings = host_access(&project);
    if !settings.is_empty() {
        let lines = settings.join("\n  ");
        out.warn(format_args!(
            "These files ask for host access on the nodes that run them:\n  {lines}"
        ));
    }
    Ok(out.line(project.to_yaml()?.trim_end())?)
}

/// A line for each setting that gives a service host access: `SERVICE: SETTING: EFFECT`.
fn host_access(project: &Project) -> Vec<String> {
    let mut lines = Vec::new();
    for (service, spec) in project.service_settings() {
        match spec {
            Ok(spec) => {
                let settings = swarm_types::host_access::service_host_access(&spec).into_iter();
                lines
                    .extend(settings.map(|it| format!("{service}: {}: {}", it.setting, it.effect)));
            }
            Err(error) => lines.push(format!("{service}: cannot be checked: {error}")),
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use swarm_compose::Source;

    use super::*;

    #[test]
    fn host_access_is_listed_without_reading_secrets() {
        let text = "
services:
  plain: {image: a, volumes: ['data:/data'], secrets: [key]}
  agent: {build: ., privileged: true, network_mode: host, ports: [80], volumes: ['/etc:/etc']}
  listener: {image: a, networks: [outside], volumes: ['root:/root']}
networks: {outside: {external: true, name: host}}
secrets: {key: {file: ./missing}}
volumes: {data: , root: {driver_opts: {type: none, device: /root, o: bind}}}
";
        let sources = vec![Source { name: "a.yaml".to_owned(), text: text.into() }];
        let dir = Path::new("/");
        let host = Environment::default();
        let project = swarm_compose::load(sources, dir, &host, Dialect::Stack, true).unwrap();

        let lines = host_access(&project);

        let mut settings: Vec<_> = lines.iter().map(|it| it.rsplit_once(": ").unwrap().0).collect();
        settings.sort_unstable();
        let expected = [
            "agent: network host",
            "agent: privileged",
            "agent: volumes /etc",
            "listener: network host",
            "listener: volumes STACK_root",
        ];
        assert_eq!(settings, expected);
    }
}
