//! Lets the manager read images through the node's runtime.

use futures::future::BoxFuture;
use swarm_manager::ImageReader;
use swarm_runtime::{Auth, Runtime};
use swarm_types::Sensitive;
use swarm_types::image_metadata::ImageMetadata;
use swarm_types::text::with_causes;

#[derive(Debug)]
pub(super) struct RuntimeImages(pub(super) Runtime);

impl ImageReader for RuntimeImages {
    fn read<'a>(
        &'a self,
        reference: &'a str,
        login: &'a Sensitive,
    ) -> BoxFuture<'a, Result<ImageMetadata, String>> {
        Box::pin(async move {
            let auth = Auth::from_header(login.expose()).map_err(|error| with_causes(&error))?;
            self.0.image_metadata(reference, &auth).await.map_err(|error| with_causes(&error))
        })
    }

    fn check_registry<'a>(
        &'a self,
        reference: &'a str,
        login: &'a Sensitive,
    ) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let auth = Auth::from_header(login.expose()).map_err(|error| with_causes(&error))?;
            self.0.check_access(reference, &auth).await.map_err(|error| with_causes(&error))
        })
    }
}
