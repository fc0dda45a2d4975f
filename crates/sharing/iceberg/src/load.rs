//! Loading the tables of a share.

use crate::chain::SnapshotChain;
use crate::delta::{DeltaTable, refused};
use crate::delta_version::{Converted, DeltaForm, DeltaSource, column_names};
use crate::errors::{explain, unnamed};
use crate::forms::FileForms;
use crate::metadata_file::{MetadataFile, for_recipients};
use crate::request::{FoundTable, ShareRequest, Source, serves_own_manifests};
use crate::restricted::IcebergCopies;
use crate::{published, streams};
use axum::response::Response;
use bytes::Bytes;
use http::StatusCode;
use lakeport_catalog::extension::{Error, Kind, empty, file_of, json};
use lakeport_catalog::protocol::{
    Access, TableResponse, again_if_gone, count_report, credentials_config, current_columns,
    etag_suffix_with_credentials, renewal, table_response, tag, unchanged, wanted_snapshots,
};
use lakeport_diagnostics::clients::Quirk;
use lakeport_gateway::audit::{self, Columns};
use lakeport_metadata::control::{ControlView, Rewrite, TableLocations};
use lakeport_proto::control::EntryRow;
use lakeport_table_read::{At, Error as TableError, IcebergState};
use std::sync::Arc;

/// `GET …/tables/{table}`
pub(crate) async fn load_table(req: ShareRequest) -> Result<Response, Error> {
    let loaded = again_if_gone(|| load(&req)).await;
    loaded.map_err(|error| match error.kind {
        Kind::Gone => Error::new(Kind::NoSuchTable, error.message),
        _ => error,
    })
}

async fn load(req: &ShareRequest) -> Result<Response, Error> {
    let (view, found) = req.table_to_read().await?;
    let snapshots = wanted_snapshots(req)?;
    if found.table.is_filtered() {
        return load_copies(req, &view, &found).await;
    }
    let (warehouse, row) = match &found.source {
        Source::Iceberg { warehouse, row } => (warehouse, row),
        Source::Delta(table) => return load_delta(req, &view, &found, table).await,
    };
    let state = published::state(&req.api, &view, &found.table, At::Latest).await?;
    let version = state.as_ref().map_or(row.delta_version, |state| state.version);
    audit::version(version);
    let file = &state.as_ref().map_or_else(|| file_of(row).to_owned(), published::identity);
    // The generation is in the ETag because it changes how much of the same file is exposed.
    let id = found.table.id;
    let generation = found.table.generation;
    let mut start = chain_start(req, &view, &found)?;
    let tag = |start| {
        tag(file, snapshots, &format!("{id} {generation} {}", etag_suffix(req, &found, start)))
    };
    if let Some(answer) = unchanged(req, &tag(start)) {
        audit::all_columns_visible();
        return Ok(answer);
    }
    let forms = req.forms(&view, &found);
    let access =
        access(req, &view, &found, pin_of(&forms, row, state.as_ref()), found.locations()?).await?;
    let tag_before = tag(start);
    let render = async {
        let latest = published::table(&req.api, &view, &found.table, warehouse, row).await;
        let latest = latest.map_err(unnamed)?;
        let loaded = match &state {
            Some(state) => published::metadata(&latest, state)?,
            None => Arc::clone(&latest),
        };
        let only_refs = snapshots == "refs";
        let json = for_recipients(&req.api, &view, &forms, warehouse, &loaded, only_refs).await?;
        let mut json = with_chain(req, &view, &forms, version, json, &mut start).await?;
        if only_refs && serves_own_manifests(&view, &found.table) {
            json = streams::only_current(&json)?;
        }
        let generated = MetadataFile { api: &req.api, forms: &forms, version };
        let file = generated.url(loaded.metadata.location(), file);
        Ok((json, Rendered { file, tag: tag(start), columns: current_columns(&loaded.metadata) }))
    };
    // The chain is the recipient's own, and the forms of the files depend on the client.
    let recipient = req.recipient()?.recipient_id;
    let only_checks = req.client_has(Quirk::OnlyChecks);
    let key = format!("{recipient} {version} {tag_before} {:?} {only_checks}", forms.defects);
    let respond = |json: &Bytes, Rendered { file, tag, columns }| {
        audit::columns(Columns::visible(columns.iter()));
        table_response(&TableResponse { file: Some(&file), json, access, tag: Some(tag) })
    };
    req.api.catalog.respond_with_shared(key, Box::pin(render), respond).await
}

/// The parts of a response that concurrent loads of an Iceberg table share, besides its metadata.
#[derive(Clone)]
struct Rendered {
    file: String,
    tag: String,
    columns: Arc<[String]>,
}

fn chain_start(
    req: &ShareRequest,
    view: &ControlView,
    found: &FoundTable,
) -> Result<Option<u64>, Error> {
    let recipient = req.recipient()?.recipient_id;
    SnapshotChain::recorded_start(view, found.share, recipient, &found.table).map_err(explain)
}

/// An erasure, or a release of retained files, changes a recipient's snapshots without a commit.
fn etag_suffix(req: &ShareRequest, found: &FoundTable, chain_start: Option<u64>) -> String {
    let erased_below = found.table.timeline.erased_below;
    format!("{} {erased_below} {chain_start:?}", etag_suffix_with_credentials(req))
}

/// Adds the caller's chain of snapshots to the metadata of a table without restrictions.
async fn with_chain(
    req: &ShareRequest,
    view: &ControlView,
    forms: &FileForms,
    version: u64,
    json: String,
    start: &mut Option<u64>,
) -> Result<Bytes, Error> {
    let recipient = req.recipient()?.recipient_id;
    let chain = streams::open(&req.api, view, forms, recipient, At::Version(version));
    streams::extend(req, Box::pin(chain).await?, json.into(), start).await
}

async fn load_copies(
    req: &ShareRequest,
    view: &ControlView,
    found: &FoundTable,
) -> Result<Response, Error> {
    let copies = open_copies(req, view, found).await?;
    audit::version(copies.version());
    let access =
        access(req, view, found, copies.pin(), TableLocations::single(copies.location())).await?;
    copies.prepare_for(req).await.map_err(explain)?;
    let (file, json) = copies.metadata().await.map_err(explain)?;
    let chain = copies.chain(view, found.share).await.map_err(explain)?;
    let mut start = None;
    let json = streams::extend(req, chain, json, &mut start).await?;
    let tag = tag(&file, "all", &etag_suffix(req, found, start));
    Ok(unchanged(req, &tag).unwrap_or_else(|| {
        table_response(&TableResponse { file: Some(&file), json: &json, access, tag: Some(tag) })
    }))
}

async fn delta_form(
    req: &ShareRequest,
    forms: &FileForms,
    table: &DeltaTable,
) -> Result<DeltaForm, Error> {
    let source = DeltaSource::open(&req.api, table.clone(), forms).await?;
    let form = source.form(&req.api, req.client_has(Quirk::MisreadsDeltaFiles)).await?;
    if let DeltaForm::Copies(why) = &form
        && Rewrite::of(&forms.table.options) == Rewrite::Never
    {
        let refusal = TableError::CopyRefused { cause: "Iceberg clients would misread it" };
        return Err(Error::invalid(format!("{refusal} ({why})")));
    }
    Ok(form)
}

/// Loads a Delta table. The `snapshots` parameter has no effect.
async fn load_delta(
    req: &ShareRequest,
    view: &ControlView,
    found: &FoundTable,
    table: &DeltaTable,
) -> Result<Response, Error> {
    let forms = req.forms(view, found);
    let converted = match Box::pin(delta_form(req, &forms, table)).await? {
        DeltaForm::Converted(converted) => converted,
        DeltaForm::Copies(why) => {
            let loaded = Box::pin(load_copies(req, view, found)).await;
            return loaded
                .map_err(|error| if error.kind == Kind::Invalid { refused(&why) } else { error });
        }
    };
    let Converted { version, url, identity, metadata } = converted;
    audit::version(version);
    audit::columns(Columns::visible(column_names(&metadata)));
    let is_duckdb = req.client_has(Quirk::MisreadsDeltaFiles);
    let id = found.table.id;
    let generation = found.table.generation;
    let mut start = chain_start(req, view, found)?;
    let tag = |start| {
        let suffix = etag_suffix(req, found, start);
        // A version that is converted again has another manifest list.
        tag(&url, "all", &format!("{id} {generation} {identity} {is_duckdb} {suffix}"))
    };
    if let Some(answer) = unchanged(req, &tag(start)) {
        return Ok(answer);
    }
    let access = access(req, view, found, forms.defects.pin(version), found.locations()?).await?;
    let generated = MetadataFile { api: &req.api, forms: &forms, version };
    let file = generated.url(&table.converted_folder()?.url(), &identity);
    let json = with_chain(req, view, &forms, version, metadata.to_string(), &mut start).await?;
    let tag = Some(tag(start));
    Ok(table_response(&TableResponse { file: Some(&file), json: &json, access, tag }))
}

/// `HEAD …/tables/{table}`
pub(crate) async fn table_exists(req: ShareRequest) -> Result<Response, Error> {
    let view = req.api.catalog.view().await?;
    req.shared_table(&view).await?;
    Ok(empty(StatusCode::NO_CONTENT))
}

/// `GET …/tables/{table}/credentials`
pub(crate) async fn load_credentials(req: ShareRequest) -> Result<Response, Error> {
    let (view, found) = req.table_to_read().await?;
    let pin = match &found.source {
        _ if found.table.is_filtered() => None,
        Source::Iceberg { row, .. } => {
            let state = published::state(&req.api, &view, &found.table, At::Latest).await?;
            audit::all_columns_visible();
            Some(pin_of(&req.forms(&view, &found), row, state.as_ref()))
        }
        Source::Delta(table) => {
            let forms = req.forms(&view, &found);
            match Box::pin(delta_form(&req, &forms, table)).await? {
                DeltaForm::Converted(converted) => {
                    audit::columns(Columns::visible(column_names(&converted.metadata)));
                    Some(forms.defects.pin(converted.version))
                }
                DeltaForm::Copies(_) => None,
            }
        }
    };
    let access = if let Some(pin) = pin {
        access(&req, &view, &found, pin, found.locations()?).await?
    } else {
        let copies = open_copies(&req, &view, &found).await?;
        access(&req, &view, &found, copies.pin(), TableLocations::single(copies.location())).await?
    };
    Ok(json(&access.credentials_response()))
}

/// `POST …/tables/{table}/metrics`
pub(crate) async fn report_metrics(req: ShareRequest) -> Result<Response, Error> {
    let view = req.api.catalog.view().await?;
    req.shared_table(&view).await?;
    count_report(&req)
}

/// Vends credentials for the table's files. Recipients have no others, so credentials are returned
/// whether or not the client asks, and a failure to vend them fails the request. `pin` is the
/// table's current snapshot or version.
async fn access(
    req: &ShareRequest,
    view: &ControlView,
    found: &FoundTable,
    pin: u64,
    locations: TableLocations,
) -> Result<Access, Error> {
    let recipient = req.recipient()?;
    let gateway = &req.api.gateway;
    let context = req.caller.context();
    let made = gateway.vend_shared(recipient, &context, found.share, &found.table, pin);
    let renewal = renewal(req, "shares/", req.param("table"));
    let config = credentials_config(req, view, &made.await?, &renewal);
    Ok(Access::with(req, config, &locations))
}

fn pin_of(forms: &FileForms, row: &EntryRow, published: Option<&IcebergState>) -> u64 {
    let current = row.facts.as_ref().and_then(|facts| facts.current_snapshot_id);
    let id = published.map_or(current, |state| state.snapshot_id);
    forms.defects.pin_of_snapshot(id.unwrap_or_default())
}

/// Opens the caller's copies of the table's latest version.
async fn open_copies(
    req: &ShareRequest,
    view: &ControlView,
    found: &FoundTable,
) -> Result<IcebergCopies, Error> {
    let tables = &req.api.pipeline.tables;
    let recipient = req.recipient()?;
    if recipient.is_outdated(view)? {
        return Err(Error::new(Kind::NotNow, "Your access changed during the request. Try again"));
    }
    let table = tables.resolve(view, found.share, found.table.clone(), &recipient.attributes);
    let copies = IcebergCopies::open(
        &req.api,
        table.await.map_err(explain)?,
        recipient.recipient_id,
        At::Latest,
        None,
    );
    let copies = copies.await.map_err(explain)?;
    copies.audit_columns().await.map_err(explain)?;
    Ok(copies)
}
