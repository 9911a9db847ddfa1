//! `swarm image ls [REPOSITORY[:TAG]]`

use std::time::Duration;

use swarm_client::{Client, Image};
use swarm_types::Timestamp;
use swarm_types::text::{decimal_size, human_duration, natural_cmp, short_id};

use super::filter;
use super::name::{NONE, repository};
use crate::output::{List, ListKind, Printer, Row};
use crate::view::filter::FilterArgs;

/// The first release of Docker, in nanoseconds since 1970. Images that claim to be older come from
/// builds that do not record the time.
const FIRST_IMAGE: i64 = 1_363_737_600_000_000_000;
const RAW: &[(&str, &str)] = &[
    ("repository", "{{.Repository}}"),
    ("tag", "{{.Tag}}"),
    ("image_id", "{{.ID}}"),
    ("created_at", "{{.CreatedAt}}"),
    ("virtual_size", "{{.Size}}"),
];
const HEADERS: &[(&str, &str)] = &[
    ("Repository", "REPOSITORY"),
    ("Tag", "TAG"),
    ("Digest", "DIGEST"),
    ("ID", "IMAGE ID"),
    ("CreatedSince", "CREATED"),
    ("CreatedAt", "CREATED AT"),
    ("Size", "SIZE"),
    ("VirtualSize", "SIZE"),
    ("UniqueSize", "UNIQUE SIZE"),
    ("SharedSize", "SHARED SIZE"),
    ("Containers", "CONTAINERS"),
    ("Labels", "LABELS"),
];

static KIND: ListKind = ListKind {
    table: "{{.Repository}}\t{{.Tag}}\t{{.ID}}\t{{.CreatedSince}}\t{{.Size}}",
    headers: HEADERS,
    raw: RAW,
    quiet: "{{.ID}}",
    config_key: "imagesFormat",
};

static WITH_DIGESTS: ListKind = ListKind {
    table: "{{.Repository}}\t{{.Tag}}\t{{.Digest}}\t{{.ID}}\t{{.CreatedSince}}\t{{.Size}}",
    headers: HEADERS,
    raw: RAW,
    quiet: "{{.ID}}",
    config_key: "imagesFormat",
};

#[derive(clap::Args, Debug)]
pub(crate) struct Ls {
    /// Show the images' digests in the registry
    #[arg(long)]
    digests: bool,
    /// Do not truncate ids
    #[arg(long)]
    no_trunc: bool,
    #[command(flatten)]
    filter: FilterArgs,
    /// Show only images whose name matches; may contain the wildcards `*` and `?`
    #[arg(value_name = "REPOSITORY[:TAG]")]
    name: Option<String>,
}

pub(crate) async fn run(args: Ls, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let filters = args.filter.of(&filter::KEYS)?;
    let images = client.images_with_containers().await?;
    let mut images = filter::matching(&images, &filters, args.name.as_deref())?;
    // A service names its image by digest. As in Docker, that name has no row beside a tag.
    let key = |image: &Image| (repository(&image.name).0, image.digest.clone());
    let tagged: Vec<_> = images.iter().filter(|it| it.has_tag()).map(key).collect();
    images.retain(|it| it.has_tag() || !tagged.contains(&key(it)));
    let kind = if args.digests { &WITH_DIGESTS } else { &KIND };
    let ids = if args.no_trunc { Ids::Whole } else { Ids::Short };
    out.list(&list(kind, images, ids, Timestamp::now()))
}

/// How ids are shown.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Ids {
    Short,
    Whole,
}

/// Lists the newest image first, as Docker does.
fn list(kind: &'static ListKind, mut images: Vec<Image>, ids: Ids, now: Timestamp) -> List {
    images.sort_by(|a, b| {
        b.created_at_ns.cmp(&a.created_at_ns).then_with(|| natural_cmp(&a.name, &b.name))
    });
    List::new(kind, images.into_iter().map(|image| row(image, ids, now)).collect())
}

fn row(image: Image, ids: Ids, now: Timestamp) -> Row {
    let (repository, tag) = repository(&image.name);
    let known = image.repo_digests.first().and_then(|name| name.split_once('@'));
    let id = match ids {
        Ids::Short => short_id(&image.digest).to_owned(),
        Ids::Whole => image.digest,
    };
    let size = decimal_size(image.size_bytes);
    let row = Row::new([
        ("Repository", repository),
        ("Tag", tag),
        ("Digest", known.map_or(NONE, |(_, digest)| digest).to_owned()),
        ("ID", id),
        ("CreatedSince", since(image.created_at_ns, now)),
        ("CreatedAt", image.created_at_ns.map_or_else(|| "N/A".to_owned(), date)),
        ("Size", size.clone()),
        ("VirtualSize", size),
        ("UniqueSize", "N/A".to_owned()),
        ("SharedSize", "N/A".to_owned()),
        ("Containers", image.containers.to_string()),
    ]);
    row.labels(&image.labels)
}

fn since(created_at: Option<i64>, now: Timestamp) -> String {
    let Some(at) = created_at.filter(|at| *at >= FIRST_IMAGE) else { return "N/A".to_owned() };
    let age = u64::try_from(now.0.saturating_sub(at)).unwrap_or(0);
    format!("{} ago", human_duration(Duration::from_nanos(age)))
}

/// Formats a time as Go does by default.
fn date(at: i64) -> String {
    let time = jiff::Timestamp::from_nanosecond(i128::from(at)).unwrap_or_default();
    time.strftime("%Y-%m-%d %H:%M:%S +0000 UTC").to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::tests::render_list;

    const DAY: i64 = 86_400_000_000_000;
    /// 2024-10-04.
    const START: i64 = 20_000;

    fn image(name: &str, day: i64) -> Image {
        Image {
            name: name.to_owned(),
            digest: format!("sha256:{}", "ab".repeat(32)),
            size_bytes: 4_200_000,
            created_at_ns: Some((START + day) * DAY),
            repo_digests: Vec::new(),
            labels: [("tier".to_owned(), "back".to_owned())].into(),
            containers: 2,
            layers: Vec::new(),
        }
    }

    #[test]
    fn images_look_as_dockers_do() {
        let digest = format!("sha256:{}", "cd".repeat(32));
        let mut pulled = image("registry.local:5000/web:1", 90);
        pulled.repo_digests = vec![format!("registry.local:5000/web@{digest}")];
        let pinned = image(&format!("docker.io/library/web@{digest}"), 80);
        let images = vec![image("docker.io/library/web:1", 97), pulled, pinned];
        let list = |kind, ids| list(kind, images.clone(), ids, Timestamp((START + 100) * DAY));

        let expected = "\
REPOSITORY                TAG       IMAGE ID       CREATED       SIZE
web                       1         abababababab   3 days ago    4.2MB
registry.local:5000/web   1         abababababab   10 days ago   4.2MB
web                       <none>    abababababab   2 weeks ago   4.2MB
";
        assert_eq!(render_list(&list(&KIND, Ids::Short), "table"), expected);
        let digests = render_list(&list(&WITH_DIGESTS, Ids::Whole), "table {{.Digest}} {{.ID}}");
        let whole = format!("<none> sha256:{}\n{digest} sha256:", "ab".repeat(32));
        assert!(digests.contains(&whole), "{digests}");
        let fields = "{{.Label \"tier\"}} {{.Containers}} {{.CreatedAt}}";
        let fields = render_list(&list(&KIND, Ids::Short), fields);
        assert_eq!(since(Some(0), Timestamp(START * DAY)), "N/A");
        assert!(fields.starts_with("back 2 2025-01-09 00:00:00 +0000 UTC\n"), "{fields}");
    }
}
