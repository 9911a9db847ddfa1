//! Describes the calls that run something in a container, or change one.

use std::collections::BTreeSet;

use swarm_proto::v1;
use swarm_proto::v1::change_container_request::Change;
use swarm_types::host_access::host_access;
use swarm_types::spec::task::TaskSpec;

use super::{Names, Subject, of, without_login};

/// The program of a command. A mistyped command can have its arguments or a variable in its first element,
/// as in `"PASSWORD=x psql"`, so the name ends at the first character that is unusual in a path.
fn program(command: &[String]) -> &str {
    let first = command.first().map_or("", String::as_str);
    let is_unusual = |it: char| !it.is_alphanumeric() && !"/._-+".contains(it);
    let name = first.trim_start().split(is_unusual).next().unwrap_or_default();
    if name.starts_with('-') { "" } else { name }
}

/// The keys of the settings that give host access. Their values could carry passwords.
fn host_access_keys(task: v1::TaskSpec) -> Option<String> {
    let settings = host_access(&TaskSpec::try_from(task).ok()?);
    let keys: BTreeSet<_> = settings.iter().filter_map(|it| it.setting.split(' ').next()).collect();
    (!keys.is_empty()).then(|| format!("host access: {}", Vec::from_iter(keys).join(" ")))
}

/// The image of a container, the program that its spec names, the task that it joins, and its host access.
pub(super) fn describe(names: &Names<'_>, task: Option<v1::TaskSpec>) -> String {
    let access = task.clone().and_then(host_access_keys);
    let runtime = task.and_then(|it| it.runtime?.runtime);
    let Some(v1::task_runtime::Runtime::Container(container)) = runtime else {
        return String::new();
    };
    let mut parts = vec![without_login(&container.image)];
    // `swarm run --like` puts its command into the arguments.
    let is_typed = container.attached && container.command.is_empty();
    parts.push(program(if is_typed { &container.args } else { &container.command }).to_owned());
    parts.extend(
        container.target_task.iter().map(|it| format!("in {}", names.container(it).object)),
    );
    parts.extend(access);
    parts.retain(|it| !it.is_empty());
    parts.join(", ")
}

pub(crate) fn exec(names: &Names<'_>, bytes: &[u8]) -> Subject {
    of(bytes, |request: v1::ExecRequest| {
        let Some(v1::exec_request::Part::Start(start)) = request.part else {
            return Subject::default();
        };
        let detail = if start.port != 0 {
            format!("forward port {}", start.port)
        } else if start.attach {
            "attach to the first process".to_owned()
        } else if start.args.is_empty() {
            // The Docker API asks in this way whether the caller may enter the container.
            return names.container(&start.task).harmless();
        } else if start.privileged {
            format!("{}, privileged", program(&start.args))
        } else {
            program(&start.args).to_owned()
        };
        names.container(&start.task).with(detail)
    })
}

pub(crate) fn write_files(names: &Names<'_>, bytes: &[u8]) -> Subject {
    of(bytes, |request: v1::WriteFilesRequest| match request.part {
        Some(v1::write_files_request::Part::Header(it)) => {
            names.container(&it.container).with(it.path)
        }
        _ => Subject::default(),
    })
}

pub(crate) fn create_container(names: &Names<'_>, bytes: &[u8]) -> Subject {
    of(bytes, |request: v1::CreateContainerRequest| {
        let settings = request.settings.unwrap_or_default();
        Subject::new(settings.name).with(describe(names, settings.spec))
    })
}

pub(crate) fn change_container(names: &Names<'_>, bytes: &[u8]) -> Subject {
    of(bytes, |request: v1::ChangeContainerRequest| {
        let detail = match request.change {
            Some(Change::Resize(_)) => {
                return names.container(&request.container).with("resize").harmless();
            }
            Some(Change::Start(_)) => "start".to_owned(),
            Some(Change::Stop(_)) => "stop".to_owned(),
            Some(Change::Restart(_)) => "restart".to_owned(),
            Some(Change::Pause(_)) => "pause".to_owned(),
            Some(Change::Resume(_)) => "unpause".to_owned(),
            Some(Change::Remove(_)) => "remove".to_owned(),
            Some(Change::Update(_)) => "update".to_owned(),
            Some(Change::Rename(name)) => format!("rename to {name}"),
            Some(Change::Kill(signal)) => format!("kill {signal}"),
            Some(Change::Connect(it)) => format!("connect to {}", it.network),
            Some(Change::Disconnect(network)) => format!("disconnect from {network}"),
            Some(Change::Unlink(alias)) => format!("unlink {alias}"),
            None => String::new(),
        };
        names.container(&request.container).with(detail)
    })
}

pub(crate) fn attach(names: &Names<'_>, bytes: &[u8]) -> Subject {
    of(bytes, |request: v1::AttachRequest| match request.part {
        Some(v1::attach_request::Part::Start(it)) => names.container(&it.container),
        _ => Subject::default(),
    })
}

pub(crate) fn attach_network(_: &Names<'_>, bytes: &[u8]) -> Subject {
    of(bytes, |request: v1::AttachContainerRequest| {
        let settings = request.settings.unwrap_or_default();
        Subject::new(settings.container).with(settings.network)
    })
}
