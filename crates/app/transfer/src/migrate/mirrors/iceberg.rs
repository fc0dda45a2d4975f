//! Compares a mirrored Iceberg table with the newest metadata file that MinIO has of it. The source's catalog is not known.

use super::Standing;
use crate::migrate::pilot::is_iceberg_metadata;
use crate::migrate::{Migration, optional};
use flate2::read::GzDecoder;
use lakeport_admin_api as api;
use lakeport_client::ClientError;
use lakeport_client::s3::Request;
use lakeport_iceberg_format::METADATA_BYTES_MAX;
use lakeport_s3_format::import::MIRROR_MARK;
use lakeport_table_read::TableRef;
use reqwest::Method;
use reqwest::header::HeaderMap;
use serde::Deserialize;
use std::io::{BufReader, Read};

/// The fields of a metadata file that identify and order it.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct State {
    table_uuid: Option<String>,
    #[serde(default)]
    last_sequence_number: i64,
    last_updated_ms: i64,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Loaded {
    metadata_location: String,
    metadata: State,
}

/// The namespace's levels and the name of the Iceberg table in a folder of the target.
pub(super) async fn name_at(
    run: &Migration,
    folder: &TableRef,
) -> Result<Option<Vec<String>>, ClientError> {
    let query = api::InventoryQuery {
        bucket: Some(folder.bucket.clone()),
        location: Some(folder.prefix.clone()),
        ..api::InventoryQuery::default()
    };
    let found = optional(run.target.api.call(&api::LIST_INVENTORY, [], &query).await)?;
    let mut items = found.into_iter().flat_map(|page| page.items);
    Ok(items.find(|item| item.kind == "iceberg").map(|item| item.path))
}

pub(super) async fn compare(
    run: &Migration,
    table: &TableRef,
    name: &[String],
) -> Result<Standing, ClientError> {
    let bucket = table.bucket.as_str();
    let ours = load(run, bucket, name).await?;
    let our_key = ours.metadata_location.splitn(4, '/').nth(3).unwrap_or_default();
    let folder = &our_key[..our_key.rfind('/').map_or(0, |at| at + 1)];
    let mut files = run.source.s3.list_all(bucket, folder, "").await?;
    files.retain(|file| is_iceberg_metadata(&file.key));
    let Some(newest) = files.iter().max_by_key(|file| (file.modified.0, &file.key)) else {
        return Ok(Standing::Occupied);
    };
    if newest.key == our_key {
        return Ok(Standing::Current);
    }
    let theirs = read(run, bucket, &newest.key).await?;
    let uuids = theirs.table_uuid.as_ref().zip(ours.metadata.table_uuid.as_ref());
    if uuids.is_some_and(|(theirs, ours)| !theirs.eq_ignore_ascii_case(ours)) {
        return Ok(Standing::Occupied);
    }
    let order = |state: &State| (state.last_sequence_number, state.last_updated_ms);
    // A failed commit may be the newest file. The copy's numbers show that only until writers have switched to it.
    let is_superseded = theirs.last_sequence_number < ours.metadata.last_sequence_number
        && (files.iter().any(|file| file.key == our_key)
            || head(run, bucket, our_key)
                .await?
                .is_some_and(|ours| ours.contains_key(MIRROR_MARK)));
    // The mirror copies a file before it registers that, or a revision of it.
    let is_registered =
        order(&theirs) <= order(&ours.metadata) && head(run, bucket, &newest.key).await?.is_some();
    if is_superseded || is_registered {
        return Ok(Standing::Current);
    }
    Ok(Standing::Behind(format!(
        "it lacks the commit in '{}' (skip the item if no catalog has committed that file)",
        newest.key
    )))
}

async fn load(run: &Migration, warehouse: &str, name: &[String]) -> Result<Loaded, ClientError> {
    let catalog = &run.target.catalog;
    let (table, levels) = name.split_last().map_or(("", name), |(last, rest)| (last, rest));
    let namespace = catalog.joined(warehouse, levels).await?;
    let path = [warehouse, "namespaces", &namespace, "tables", table];
    let loaded = catalog.get(&path, &[("snapshots", "refs")]).await?;
    serde_json::from_value(loaded)
        .map_err(|error| ClientError::job_failed("loading the table", error.to_string()))
}

async fn read(run: &Migration, bucket: &str, key: &str) -> Result<State, ClientError> {
    let body = run.source.s3.fetch(&Request::new(Method::GET, &format!("{bucket}/{key}"))).await?;
    let state = if body.starts_with(&[0x1f, 0x8b]) {
        let text = GzDecoder::new(&body[..]).take(METADATA_BYTES_MAX as u64);
        serde_json::from_reader(BufReader::new(text))
    } else {
        serde_json::from_slice(&body)
    };
    state.map_err(|error| ClientError::job_failed(format!("reading '{key}'"), error.to_string()))
}

/// The headers of an object in the target.
async fn head(run: &Migration, bucket: &str, key: &str) -> Result<Option<HeaderMap>, ClientError> {
    let head = Request::new(Method::HEAD, &format!("{bucket}/{key}"));
    let response = optional(run.target.s3.send(&head).await)?;
    Ok(response.map(|found| found.headers().clone()))
}
