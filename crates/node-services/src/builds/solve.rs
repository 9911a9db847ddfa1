//! Edits the request for a build, so that its image goes to the node's store.
//!
//! Docker's clients ask for the exporter `moby`, which only a Docker Engine has. The exporter `oci` without a tar
//! takes its place. It writes the blobs to the session, where the node takes them.

use prost::Message;
use prost::encoding::{DecodeContext, decode_key, message, skip_field};
use swarm_runtime::Platform;
use tonic::Status;

use super::messages::{Attrs, Exporter, Policy, SolveRequest};
use super::{failed, grpc};

/// A request of `Control/Solve`.
pub(super) struct Solve {
    known: SolveRequest,
    /// All other fields, encoded.
    others: Vec<u8>,
}

/// The image that a build gives to the node.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct Output {
    pub(super) tags: Vec<String>,
    pub(super) platform: Platform,
    pub(super) is_pushed: bool,
}

impl Solve {
    pub(super) fn decode(encoded: &[u8]) -> Result<Self, Status> {
        let mut rest = encoded;
        let mut others = Vec::new();
        let unreadable = failed("read the request for a build");
        while !rest.is_empty() {
            let field = rest;
            let (tag, kind) = decode_key(&mut rest).map_err(&unreadable)?;
            skip_field(kind, tag, &mut rest, DecodeContext::default()).map_err(&unreadable)?;
            if !SolveRequest::TAGS.contains(&tag) {
                others.extend(&field[..field.len() - rest.len()]);
            }
        }
        let mut known: SolveRequest = grpc::decode(encoded)?;
        let kind = std::mem::take(&mut known.legacy_exporter);
        let attrs = std::mem::take(&mut known.legacy_exporter_attrs);
        if known.exporters.is_empty() && !kind.is_empty() {
            known.exporters.push(Exporter { kind, attrs });
        }
        Ok(Self { known, others })
    }

    /// The rules of `policy` follow those of the client.
    pub(super) fn encode(self, policy: &Policy) -> Vec<u8> {
        let mut encoded = [self.others, self.known.encode_to_vec()].concat();
        message::encode(SolveRequest::POLICY_TAG, policy, &mut encoded);
        encoded
    }

    pub(super) fn session(&self) -> &str {
        &self.known.session
    }

    /// Whether the client has set `--pull`.
    pub(super) fn pulls(&self) -> bool {
        get(&self.known.frontend_attrs, "image-resolve-mode") == "pull"
    }

    /// The value of `--network`.
    pub(super) fn network(&self) -> &str {
        get(&self.known.frontend_attrs, "force-network-mode")
    }

    /// The values of `--platform`, or the node's platform.
    pub(super) fn platforms(&self) -> Vec<Platform> {
        get(&self.known.frontend_attrs, "platform").split(',').flat_map(str::parse).collect()
    }

    /// Replaces the exporter `moby`. Returns `None` if the client asks for no image.
    pub(super) fn redirect(&mut self) -> Result<Option<Output>, Status> {
        let platforms = self.platforms();
        let SolveRequest { exporters, frontend_attrs, .. } = &mut self.known;
        let images = || exporters.iter().filter(|it| it.kind == "moby");
        let Some(mut attrs) = images().next().map(|it| it.attrs.clone()) else { return Ok(None) };
        let is_layout = |it: &Exporter| it.attrs.contains_key("tar") && !is_set(&it.attrs, "tar");
        if images().count() > 1 || exporters.iter().any(is_layout) {
            return Err(unsupported("a second image as the output of a build; build twice"));
        }
        let is_pushed = is_set(&attrs, "push");
        // buildx asks for this provenance by default. It contains the build time, so builds would not be
        // reproducible.
        frontend_attrs.retain(|key, it| key != "attest:provenance" || !it.contains("inline-only"));
        if !is_pushed {
            check_single_manifest(frontend_attrs, &platforms)?;
        }
        let names = if is_set(&attrs, "push-by-digest") { "" } else { get(&attrs, "name") };
        let tags = names.split(',').filter(|it| !it.is_empty()).map(str::to_owned).collect();
        // With the same media types and compression, both exporters make the same digest.
        attrs.entry("oci-mediatypes".into()).or_insert_with(|| "true".into());
        if is_pushed {
            // Last, because the client knows its exporters by their positions.
            exporters.push(Exporter { kind: "image".into(), attrs: attrs.clone() });
        } else {
            attrs.entry("compression".into()).or_insert_with(|| "uncompressed".into());
        }
        attrs.insert("tar".into(), "false".into());
        if let Some(moby) = exporters.iter_mut().find(|it| it.kind == "moby") {
            *moby = Exporter { kind: "oci".into(), attrs };
        }
        let here = Platform::here();
        let platform = platforms.into_iter().min_by_key(|it| *it != here).unwrap_or(here);
        Ok(Some(Output { tags, platform, is_pushed }))
    }
}

/// The node stores one manifest for each name. A later `docker push` would omit all further manifests.
fn check_single_manifest(attrs: &Attrs, platforms: &[Platform]) -> Result<(), Status> {
    let mut enabled = attrs.iter().filter(|(_, value)| !value.contains("disabled=true"));
    let what = match enabled.find_map(|(key, _)| key.strip_prefix("attest:")) {
        Some(kind) => format!("the attestation {kind}"),
        None if platforms.len() > 1 => "several platforms".to_owned(),
        None => return Ok(()),
    };
    Err(unsupported(&format!("{what} in an image of the node; add --push, or --output type=oci")))
}

fn unsupported(text: &str) -> Status {
    Status::invalid_argument(format!("not supported yet: {text}"))
}

fn get<'a>(attrs: &'a Attrs, key: &str) -> &'a str {
    attrs.get(key).map_or("", String::as_str)
}

/// As in BuildKit: Go's spellings of `true`, or an empty value.
fn is_set(attrs: &Attrs, key: &str) -> bool {
    attrs.get(key).is_some_and(|it| matches!(&*it.to_ascii_lowercase(), "" | "1" | "t" | "true"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The field 99 with the value 7.
    const UNKNOWN: [u8; 3] = [0x98, 0x06, 7];

    fn solve(exporter: &str, frontend: &str) -> Solve {
        let attrs = |text: &str| {
            let pairs = text.split(' ').filter_map(|it| it.split_once('='));
            pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
        };
        let request = SolveRequest {
            legacy_exporter: "moby".into(),
            legacy_exporter_attrs: attrs(exporter),
            frontend_attrs: attrs(frontend),
            ..SolveRequest::default()
        };
        Solve::decode(&[request.encode_to_vec(), UNKNOWN.into()].concat()).unwrap()
    }

    #[test]
    fn push_gets_a_second_exporter_and_unknown_fields_stay() {
        let mut request = solve("name=a,b push=true", "attest:provenance=inline-only=true");

        let output = request.redirect().unwrap().unwrap();
        let edited = Solve::decode(&request.encode(&Policy::default())).unwrap();

        assert_eq!((output.tags.join(" "), output.is_pushed), ("a b".into(), true));
        let kinds = Vec::from_iter(edited.known.exporters.iter().map(|it| &it.kind));
        assert_eq!(kinds, ["oci", "image"]);
        assert!(edited.known.frontend_attrs.is_empty() && edited.others.starts_with(&UNKNOWN));
    }

    #[test]
    fn result_with_several_manifests_needs_a_push() {
        for (frontend, name) in
            [("platform=linux/amd64,linux/arm64", "platforms"), ("attest:sbom=", "sbom")]
        {
            let refusal = solve("push=false", frontend).redirect().unwrap_err();

            assert!(refusal.message().contains(name), "{refusal}");
            assert!(solve("push=true", frontend).redirect().is_ok());
        }
    }
}
