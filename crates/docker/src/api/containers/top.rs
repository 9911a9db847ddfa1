//! `/containers/{id}/top`: the host's `ps`, narrowed to the processes of a container.

use std::collections::BTreeSet;
use std::path::Path as FilePath;
use std::process::Stdio;
use std::time::Duration;

use axum::extract::{Extension, Path};
use axum::http::StatusCode;
use swarm_client::ExecCommand;
use swarm_types::Task;
use tokio::process::Command;

use super::super::{Api, Shared};
use super::exec::{authorize, without_program};
use crate::http::ApiError;
use crate::http::query::Query;
use crate::http::reply::{self, Outcome};
use crate::schema::container_calls::Top;

/// How long `ps` may take.
const DEADLINE: Duration = Duration::from_secs(10);

pub(crate) async fn top(Extension(api): Shared, Path(name): Path<String>, query: Query) -> Outcome {
    let task = super::running(&api, &name).await?;
    let options = match query.text("ps_args") {
        "" => "-ef",
        options => options,
    };
    // The list shows the arguments of all commands in the container, as `ps` in there would. But `ps` runs as
    // root on the host, where options such as `eww` show environments.
    authorize(&api, ExecCommand { privileged: options != "-ef", ..without_program(task.id) })
        .await?;
    let pids = pids(&api, &task).await?;
    let mut command = Command::new("ps");
    command.args(options.split_whitespace()).stdin(Stdio::null()).kill_on_drop(true);
    let failed = |why: String| ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, why);
    let output = tokio::time::timeout(DEADLINE, command.output()).await;
    let output = output.map_err(|_| failed("ps has not answered within 10 s".to_owned()))?;
    let output = output.map_err(|error| failed(format!("run ps on the host: {error}")))?;
    if !output.status.success() {
        let why = String::from_utf8_lossy(&output.stderr);
        return Err(ApiError::invalid(format!("ps {options}: {}", why.trim())));
    }
    let (titles, processes) = table(&String::from_utf8_lossy(&output.stdout), &pids)
        .ok_or_else(|| ApiError::invalid("Couldn't find PID field in ps output"))?;
    reply::json(&Top { processes, titles })
}

/// Processes of a container of this node.
async fn pids(api: &Api, task: &Task) -> Result<BTreeSet<String>, ApiError> {
    if task.node.is_some() && api.client.info().await?.node != task.node {
        let text = format!("container {} is on another node: run docker top there", task.name());
        return Err(ApiError::not_supported(text));
    }
    let first = task.status.container.as_ref().map_or(0, |it| it.pid);
    let groups = std::fs::read_to_string(format!("/proc/{first}/cgroup")).unwrap_or_default();
    // If the container has just ended, its process id may be that of another process.
    let mut own = groups.lines().filter(|line| line.contains(task.id.as_str()));
    Ok(own.find_map(|line| members(line, FilePath::new("/sys/fs/cgroup"))).unwrap_or_default())
}

/// Members of the cgroup that a line of `/proc/PID/cgroup` names: of version 2, or of the
/// controller `pids`.
fn members(line: &str, root: &FilePath) -> Option<BTreeSet<String>> {
    let mut parts = line.splitn(3, ':').skip(1);
    let controllers = parts.next()?;
    let path = parts.next()?;
    let root = match controllers {
        "" => root.to_owned(),
        "pids" => root.join("pids"),
        _ => return None,
    };
    let members =
        std::fs::read_to_string(root.join(path.trim_start_matches('/')).join("cgroup.procs"));
    let members: BTreeSet<String> = members.ok()?.lines().map(str::to_owned).collect();
    (!members.is_empty()).then_some(members)
}

/// Titles and rows of the output of `ps` that have one of these pids; `None` without such a column.
fn table(output: &str, pids: &BTreeSet<String>) -> Option<(Vec<String>, Vec<Vec<String>>)> {
    let mut lines = output.lines();
    let titles: Vec<String> = lines.next()?.split_whitespace().map(str::to_owned).collect();
    let pid = titles.iter().position(|title| title == "PID")?;
    let row = |line: &str| {
        let mut words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        if words.len() > titles.len() {
            // The last column is the command, with its blanks.
            let command = words.split_off(titles.len() - 1).join(" ");
            words.push(command);
        }
        words.get(pid).is_some_and(|it| pids.contains(it)).then_some(words)
    };
    let rows = lines.filter_map(row).collect();
    Some((titles, rows))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn top_lists_only_container_processes() {
        let output = "UID PID CMD\nroot 1 init\nroot 7 sleep  1d\n";

        let (titles, rows) = table(output, &["7".to_owned()].into()).unwrap();

        assert_eq!(titles, ["UID", "PID", "CMD"]);
        assert_eq!(rows, [["root", "7", "sleep 1d"]]);
        assert!(table("UID CMD\n", &BTreeSet::new()).is_none());
    }
}
