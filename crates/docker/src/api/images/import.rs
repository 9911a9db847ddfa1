//! `POST /images/create?fromSrc=-`: an image of a tar of files.

use axum::body::Body;
use serde_json::Value;
use swarm_proto::v1::load_request::Import;
use swarm_types::image::ImageRef;

use super::super::Api;
use super::reference;
use crate::http::query::Query;
use crate::http::reply::{self, Outcome};
use crate::http::{ApiError, body};
use crate::read;
use crate::schema::Config;
use crate::schema::image::Message;

pub(super) async fn import(api: &Api, query: &Query, tar: Body) -> Outcome {
    if query.text("fromSrc") != "-" {
        let text = "not supported yet: fromSrc with a URL: use `curl URL | docker import -`";
        return Err(ApiError::not_supported(text));
    }
    let config = read::image_config(Config::default(), &Value::Null, query.all("changes"))?;
    let comment = Some(query.text("message")).filter(|text| !text.is_empty());
    let import = Import {
        config,
        comment: comment.unwrap_or("Imported from -").to_owned(),
        platform: query.text("platform").to_owned(),
    };
    let name = Some(query.text("repo")).filter(|name| !name.is_empty());
    let name = name.map(|name| reference(name, query.text("tag"))).transpose()?;
    let name = name.as_ref().map(ImageRef::canonical);
    let mut tar = body::reader(tar);
    let image = api.client.import_image(&mut tar, name.as_deref(), import).await?;
    reply::json(&Message::status(image.digest))
}
