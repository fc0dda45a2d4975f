//! The view routes. Views share their names, pointers and commit protocol with tables, but have no
//! data.

mod commit;
mod create;
mod load;
mod register;

pub(crate) use commit::replace_view;
pub(crate) use create::create_view;
pub(crate) use load::{drop_view, list_views, load_view, view_exists};
pub(crate) use register::{check_view, register_view};

use crate::location::Location;
use crate::tables::answer;
use axum::response::Response;
use bytes::Bytes;
use lakeport_iceberg_format::ViewMetadata;
use lakeport_proto::control::EntryFacts;
use serde_json::json;

fn view_response(file: &str, json: &Bytes) -> Response {
    answer::object(Some(file), json, &[("config", json!({}))])
}

/// Extracts the fields of a view's metadata that control state stores. A view has no snapshots.
fn facts(view: &ViewMetadata, location: &Location, file: &str) -> EntryFacts {
    let version = view.current_version();
    EntryFacts {
        metadata_location: file.to_owned(),
        location: location.url(),
        format_version: 1,
        current_schema_id: version.schema_id,
        data_ms: version.timestamp_ms,
        ..EntryFacts::default()
    }
}
