//! Gets the image of a task.

use swarm_runtime::{Auth, Error, RegistryError, Runtime};
use swarm_types::Sensitive;
use swarm_types::fault::{Output, TaskFault, TaskWarning};
use swarm_types::text::with_causes;
use tracing::{info, warn};

use super::errors::read;
use super::{ExecError, config};
use crate::peer_images::{Copied, PeerImages, Sources};

/// Gets an image unless the node has it for the [owner](Runtime::for_owner) of `runtime`: from another node, or
/// else from its registry. Returns its name on this node. `login` has the form of `X-Registry-Auth`.
///
/// The copy of a manager's tag gets only its digest as a name. So the next task resolves the tag again.
pub(crate) async fn fetch_image(
    runtime: &Runtime,
    peers: Option<&PeerImages>,
    image: &str,
    login: &Sensitive,
) -> Result<String, ExecError> {
    let unreadable = |error| read("look for the image of", error);
    if runtime.claim_image(image).await.map_err(unreadable)?
        || runtime.pin_loaded_image(image).await.map_err(unreadable)?
    {
        return Ok(image.to_owned());
    }
    let auth = Auth::from_header(login.expose());
    let auth = auth.map_err(|error| config::wrong("X-Registry-Auth", &error))?;
    if runtime.claim_with_login(image, &auth).await.map_err(unreadable)? {
        return Ok(image.to_owned());
    }
    let copied = match peers {
        Some(peers) => peers.copy(runtime, image, &auth, Sources::Current).await,
        None => Copied::NoHolder,
    };
    let has_login = !login.expose().is_empty();
    let copy_failure = match copied {
        Copied::As(name) => return Ok(if image.contains('@') { image.to_owned() } else { name }),
        Copied::NoRoom(full) => return Err(unpulled(image, has_login, full.into())),
        Copied::NoHolder => None,
        Copied::Failed(why) => Some(why),
    };
    info!(image, "pulls");
    let Err(error) = runtime.pull(image, &auth, |_| {}).await else { return Ok(image.to_owned()) };
    if let Some(peers) = peers
        && !image.contains('@')
        && matches!(error, Error::Registry(_))
        && let Copied::As(name) = peers.copy(runtime, image, &auth, Sources::Any).await
    {
        warn!(
            image,
            error = with_causes(&error),
            "cannot pull a tag; uses a manager's build of it"
        );
        return Ok(name);
    }
    Err(match (copy_failure, error) {
        (Some(why), error @ Error::Registry(_)) => {
            let output = Output(format!("{why}; the registry: {}", with_causes(&error)));
            ExecError::Refused(TaskFault::ImageNotCopied { image: image.to_owned(), output })
        }
        (_, error) => unpulled(image, has_login, error),
    })
}

/// Pulls the image again if its tag has another build in the registry, or if the node has it for another
/// platform. If that fails, the task uses the image of this node, so that an outage of the registry stops no
/// restart. Returns the warning for that case, and for an image that is still for another platform.
pub(super) async fn refresh_image(
    runtime: &Runtime,
    image: &str,
    login: &Sensitive,
) -> Option<TaskWarning> {
    let refreshed = async {
        let auth = Auth::from_header(login.expose())?;
        if runtime.is_superseded(image, &auth).await? {
            info!(image, "pulls another build");
            runtime.pull(image, &auth, |_| {}).await?;
        }
        Ok::<(), Error>(())
    };
    let error = refreshed.await.err().map(|error| with_causes(&error));
    if let Ok(Some(platform)) = Box::pin(runtime.foreign_platform(image)).await {
        warn!(image, platform, ?error, "the task uses an image of another platform");
        return Some(TaskWarning::ForeignPlatform { image: image.to_owned(), platform });
    }
    let error = error?;
    warn!(image, error, "cannot get the current build of a tag; the task uses the local image");
    Some(TaskWarning::ImageNotRefreshed { image: image.to_owned(), output: Output(error) })
}

/// An error from a pull, which was already retried. As in Docker, the task is rejected, and the
/// managers may place its successor on a node that reaches the registry. Only if containerd did not
/// answer is the pull tried again here.
pub(super) fn unpulled(image: &str, has_login: bool, error: Error) -> ExecError {
    match error {
        Error::Unavailable { .. } | Error::TimedOut { .. } => ExecError::Away(Box::new(error)),
        Error::Registry(denied @ RegistryError::Denied { .. }) => {
            let output = Output(denied.to_string());
            ExecError::Refused(TaskFault::ImageDenied {
                image: image.to_owned(),
                has_login,
                output,
            })
        }
        error => ExecError::NoImage { image: image.to_owned(), source: Box::new(error) },
    }
}
