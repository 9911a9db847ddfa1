//! Flags for the lookup of a service's image in its registry. `create` and `update` share them.

use swarm_client::{Client, ResolveImage};
use swarm_types::Sensitive;
use swarm_types::spec::service::ServiceSpec;

use crate::credentials;
use crate::flags::container;

#[derive(clap::Args, Clone, Copy, PartialEq, Debug, Default)]
pub(super) struct Resolve {
    /// Send the credentials for the image's registry to the nodes
    #[arg(long)]
    with_registry_auth: bool,
    /// Do not look up the image's digest in the registry; each node then resolves the tag itself
    #[arg(long)]
    no_resolve_image: bool,
}

impl Resolve {
    /// Stores the credentials in the spec if the nodes need them.
    pub(super) async fn login(self, spec: &mut ServiceSpec) -> anyhow::Result<()> {
        if self.with_registry_auth {
            let container = container(spec)?;
            container.pull.registry_auth = credentials::of_image(&container.image).await?;
        }
        Ok(())
    }

    /// Replaces the image's tag by its digest. Returns warnings, which are shown after the change.
    pub(super) async fn pin(
        self,
        spec: &mut ServiceSpec,
        client: &Client,
    ) -> anyhow::Result<Vec<String>> {
        if self.no_resolve_image {
            client.pin_image(spec, None, ResolveImage::Never, &Sensitive::default()).await?;
            return Ok(Vec::new());
        }
        let (auth, failed) = self.own_login(spec).await?;
        let unpinned = client.pin_image(spec, None, ResolveImage::Always, &auth).await?;
        Ok(failed.into_iter().chain(unpinned).collect())
    }

    /// For a forced update of a service without a digest: a warning if the registry does not answer. Each
    /// node then keeps the build that it has.
    pub(super) async fn check_tag(
        self,
        spec: &mut ServiceSpec,
        client: &Client,
    ) -> anyhow::Result<Option<String>> {
        let image = container(spec)?.image.clone();
        if self.no_resolve_image || image.contains('@') {
            return Ok(None);
        }
        let (auth, _) = self.own_login(spec).await?;
        Ok(client.resolve_image(&image, &auth).await.err().map(|error| {
            format!("cannot look up image {image}: {error}; new tasks may run the build that their node has")
        }))
    }

    /// Returns the credentials for asking the registry. Without `--with-registry-auth` the change
    /// works without them, so an unreadable config file only causes a warning.
    async fn own_login(
        self,
        spec: &mut ServiceSpec,
    ) -> anyhow::Result<(Sensitive, Option<String>)> {
        let container = container(spec)?;
        if self.with_registry_auth {
            return Ok((container.pull.registry_auth.clone(), None));
        }
        Ok(match credentials::of_image(&container.image).await {
            Ok(auth) => (auth, None),
            Err(why) => {
                let warning = format!("the registry was queried without credentials: {why:#}");
                (Sensitive::default(), Some(warning))
            }
        })
    }
}
