//! Views. They are tables without data: the same names, the same pointers, the same commits.

mod commit;
mod create;
mod load;
mod register;

pub(crate) use commit::replace_view;
pub(crate) use create::create_view;
pub(crate) use load::{drop_view, list_views, load_view, view_exists};
pub(crate) use register::{check_view, register_view};

use crate::files::Loaded;
use crate::place::Place;
use crate::tables::answer;
use axum::response::Response;
use lakeport_iceberg_format::ViewMetadata;
use lakeport_proto::control::EntryFacts;
use serde_json::json;

/// What a client gets of a view.
fn rendered(file: &str, loaded: &Loaded<ViewMetadata>) -> Response {
    answer::object(Some(file), &loaded.json, &[("config", json!({}))])
}

/// What control state keeps of a view's metadata. It has no data, and so no snapshots.
fn facts(view: &ViewMetadata, location: &Place, file: &str) -> EntryFacts {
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
