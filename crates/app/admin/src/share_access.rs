//! Whoever adds a table to a share, or issues a token for one, must be allowed to read all of that table themselves.

use crate::error::AdminError;
use crate::shares::source::{is_delta, source_location};
use crate::shares::terms::parse_folder;
use lakeport_gateway::{Caller, Context, Denied, Resource};
use lakeport_iam::Action;
use lakeport_metadata::control::{
    ControlView, IcebergSource, SchemaSource, Share, TableLocations, TableOptions, TableSource,
    limits::TABLES_PER_SHARE_MAX,
};
use lakeport_proto::control::EntryRow;
use lakeport_types::ErrorClass;
use uuid::Uuid;

/// Checks the route's action on a share.
pub(crate) async fn authorize_on_share(caller: &Caller, name: &str) -> Result<(), Denied> {
    let resource = Resource::NamedShare(name.to_owned());
    caller.authorize(&resource).await
}

/// The shares on which the caller may perform the route's action.
pub(crate) async fn visible_shares(
    caller: &Caller,
    view: &ControlView,
) -> Result<Vec<Share>, AdminError> {
    let shares = view.shares(None, usize::MAX)?;
    let resource = |share: &Share| Resource::NamedShare(share.name.clone());
    Ok(caller.allowed(caller.action(), shares, resource).await?)
}

/// Checks that the caller may read every table, volume, namespace and prefix of a share.
pub(crate) async fn may_read_share(
    caller: &Caller,
    view: &ControlView,
    share: &Share,
) -> Result<(), AdminError> {
    let n_max = TABLES_PER_SHARE_MAX as usize;
    for schema in view.schemas(share.id, None, n_max)? {
        for table in view.tables_of_schema(share.id, &schema.name, None, n_max)? {
            let name = format!("{}.{}", table.schema, table.name);
            may_read_table(caller, view, &name, &table.source).await?;
            may_read_allowed(caller, &name, &table.options).await?;
            may_read_successors(caller, view, &table.source, &table.options).await?;
        }
        for volume in view.volumes_of_schema(share.id, &schema.name, None, n_max)? {
            let what = format!("volume '{}.{}'", volume.schema, volume.name);
            may_read_folder(caller, &what, &volume.bucket, &volume.location).await?;
        }
        if let Some(source) = &schema.source {
            may_read_source(caller, source).await?;
        }
    }
    Ok(())
}

/// Checks that the caller may read the allowed locations of a shallow clone.
pub(crate) async fn may_read_allowed(
    caller: &Caller,
    name: &str,
    options: &TableOptions,
) -> Result<(), AdminError> {
    for url in &options.allowed_locations {
        let (bucket, prefix) = parse_folder(url)?;
        let may = caller.authorize_also(Action::GetObject, &Resource::folder(bucket, prefix)).await;
        may.map_err(|denied| refusal(name, denied))?;
    }
    Ok(())
}

/// Checks that the caller may read any table that may take the name in the catalog of one that follows its name.
pub(crate) async fn may_read_successors(
    caller: &Caller,
    view: &ControlView,
    table: &TableSource,
    options: &TableOptions,
) -> Result<(), AdminError> {
    let Some(name) = table.catalog_name().filter(|_| options.by_name) else {
        return Ok(());
    };
    let namespace = SchemaSource {
        bucket: name.warehouse.to_owned(),
        namespace: name.namespace.to_vec(),
        ..SchemaSource::default()
    };
    let may = may_read_source(caller, &namespace).await;
    may.map_err(|error| error.about(&format!("sharing {name} by name")))?;
    if table.is_delta() && !may_read_other_buckets(caller, view, &namespace).await? {
        let message = format!(
            "sharing {name} by name needs permission to read a Delta table of any bucket that takes the name"
        );
        return Err(AdminError::new(ErrorClass::Forbidden, "AccessDenied", message).with_remedy(
            "ask an administrator for s3tables:GetTableData on all tables of the namespace, with no Deny of s3:GetObject \
             in any bucket; or pass `--by-name off`",
        ));
    }
    Ok(())
}

/// Whether a caller who [may read a namespace](may_read_source) may also read the Delta tables that it has or gets outside the
/// warehouse's bucket.
pub(crate) async fn may_read_other_buckets(
    caller: &Caller,
    view: &ControlView,
    source: &SchemaSource,
) -> Result<bool, AdminError> {
    if caller.principal.is_root() {
        return Ok(true);
    }
    let is_allowed = |decision: Result<(), Denied>| match decision {
        Err(denied) if denied.is_unavailable => Err(denied),
        decision => Ok(decision.is_ok()),
    };
    let tables = Resource::Tables(source.bucket.clone());
    let context = Context { namespace: Some(source.namespace.clone()), ..caller.context() };
    // No bucket can have this name, so only a statement for all buckets allows it.
    let any_bucket = Resource::folder("*", "");
    if !caller.allows_also(Action::GetObject, &any_bucket).await?
        && !is_allowed(caller.authorize_in(Action::GetTableData, &tables, &context).await)?
    {
        return Ok(false);
    }
    for bucket in view.buckets("", None, usize::MAX)? {
        let files = Resource::folder(&bucket.name, "");
        if !is_allowed(caller.refuse_if_denied(Action::GetObject, &files, &caller.context()).await)?
        {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Checks that the caller may list and read all of a folder.
pub(crate) async fn may_read_folder(
    caller: &Caller,
    what: &str,
    bucket: &str,
    key: &str,
) -> Result<(), AdminError> {
    let remedy = "ask an administrator for s3:GetObject and s3:ListBucket on the whole folder, with no Deny on any part of it";
    let refuse = |denied| {
        forbidden(denied, &format!("sharing {what} needs permission to read all of it"), remedy)
    };
    let files = Resource::folder(bucket, key);
    caller.authorize_also(Action::GetObject, &files).await.map_err(refuse)?;
    may_list(caller, bucket, key).await.map_err(refuse)
}

/// Checks that the caller may read every table that a namespace or prefix has or may get.
pub(crate) async fn may_read_source(
    caller: &Caller,
    source: &SchemaSource,
) -> Result<(), AdminError> {
    let location = source_location(source);
    if let Some(options) = &source.options {
        may_read_allowed(caller, &location, options).await?;
    }
    if is_delta(source) {
        return may_read_folder(caller, &location, &source.bucket, &source.prefix).await;
    }
    let remedy = "ask an administrator for s3tables:GetTableData on all tables of the namespace, or s3:GetObject on the \
                  whole warehouse, with no Deny that could apply to one of them; or share single tables";
    let why = format!(
        "sharing namespace {location} needs permission to read every table that it has or gets"
    );
    let refuse = |denied| forbidden(denied, &why, remedy);
    // A table of the namespace can have files anywhere in the warehouse. `may_read_other_buckets` decides about the rest.
    let tables = Resource::Tables(source.bucket.clone());
    let files = Resource::folder(&source.bucket, "");
    let context = Context { namespace: Some(source.namespace.clone()), ..caller.context() };
    for action in [Action::GetTable, Action::GetTableData] {
        caller.refuse_if_denied(action, &tables, &context).await.map_err(refuse)?;
    }
    caller.refuse_if_denied(Action::GetObject, &files, &caller.context()).await.map_err(refuse)?;
    if caller.authorize_in(Action::GetTableData, &tables, &context).await.is_ok() {
        return Ok(());
    }
    caller.authorize_also(Action::GetObject, &files).await.map_err(refuse)
}

/// Maintenance writes to a table, and delete protection blocks its writers: setting either needs permission to write there.
pub(crate) async fn may_write(
    caller: &Caller,
    bucket: &str,
    key: &str,
    old: &TableOptions,
    new: &TableOptions,
) -> Result<(), AdminError> {
    let interval = new.maintenance_interval_secs;
    if (new.delete_protection && !old.delete_protection)
        || (interval > 0 && interval != old.maintenance_interval_secs)
    {
        let why = "maintenance and delete protection need permission to write to the table";
        let remedy = "ask an administrator for s3:PutObject on the table's whole folder";
        let may = caller.authorize_also(Action::PutObject, &Resource::folder(bucket, key)).await;
        may.map_err(|denied| forbidden(denied, why, remedy))?;
    }
    Ok(())
}

/// A share that holds versions back keeps their files from being deleted, so it needs permission to write to their folder.
pub(crate) async fn may_retain(caller: &Caller, folder: &str) -> Result<(), AdminError> {
    let (bucket, key) = parse_folder(folder)?;
    let why = "a share that is pinned, delayed or follows a branch or tag needs permission to write to its tables";
    let remedy = format!("ask an administrator for s3:PutObject on all of {folder}");
    let may = caller.authorize_also(Action::PutObject, &Resource::folder(bucket, key)).await;
    may.map_err(|denied| forbidden(denied, why, &remedy))
}

/// Checks that the caller may read every file in every location of a table. `name` is what the share calls it.
pub(crate) async fn may_read_table(
    caller: &Caller,
    view: &ControlView,
    name: &str,
    source: &TableSource,
) -> Result<(), AdminError> {
    let files = match source {
        TableSource::Delta { bucket, location, entry } => {
            if entry.is_some()
                && let Some((warehouse, entry)) = view.entry_behind(source)?
            {
                refuse_if_denied(caller, name, warehouse.name, entry).await?;
            }
            vec![Resource::folder(bucket, location)]
        }
        TableSource::Uniform(source) => iceberg_files(caller, view, name, source).await?,
    };
    for files in &files {
        let may = caller.authorize_also(Action::GetObject, files).await;
        may.map_err(|denied| refusal(name, denied))?;
    }
    Ok(())
}

/// Checks that the caller may list the folder at `key`: by a permission for the bucket, or for this prefix.
pub(crate) async fn may_list(caller: &Caller, bucket: &str, key: &str) -> Result<(), Denied> {
    let bucket = Resource::Bucket(bucket.to_owned());
    let listing = Context {
        prefix: Some(if key.is_empty() { String::new() } else { format!("{key}/") }),
        ..caller.context()
    };
    caller.refuse_if_denied(Action::ListBucket, &bucket, &listing).await?;
    match caller.authorize_in(Action::ListBucket, &bucket, &listing).await {
        Ok(()) => Ok(()),
        Err(_) => caller.authorize_also(Action::ListBucket, &bucket).await,
    }
}

/// Whether the caller may load a table from the catalog.
pub(crate) async fn may_load(
    caller: &Caller,
    view: &ControlView,
    table: &TableSource,
) -> Result<bool, AdminError> {
    let TableSource::Uniform(source) = table else {
        return Ok(false);
    };
    let Some((warehouse, entry)) = view.shared_entry(source)? else {
        return Ok(false);
    };
    let (table, context) = in_catalog(caller, warehouse.name, entry);
    Ok(caller.authorize_in(Action::GetTable, &table, &context).await.is_ok())
}

/// A table of the catalog as policies see it.
fn in_catalog(caller: &Caller, warehouse: String, entry: EntryRow) -> (Resource, Context) {
    let uuid = Uuid::from_slice(&entry.uuid).unwrap_or_default();
    let context =
        Context { namespace: Some(entry.levels), table_name: Some(entry.name), ..caller.context() };
    (Resource::Table { warehouse, uuid }, context)
}

/// Fails if a policy denies the caller a table of the catalog. `name` is what the share calls it.
async fn refuse_if_denied(
    caller: &Caller,
    name: &str,
    warehouse: String,
    entry: EntryRow,
) -> Result<(), AdminError> {
    let (table, context) = in_catalog(caller, warehouse, entry);
    for action in [Action::GetTable, Action::GetTableData] {
        let may = caller.refuse_if_denied(action, &table, &context).await;
        may.map_err(|denied| refusal(name, denied))?;
    }
    Ok(())
}

/// The locations of an Iceberg table, unless the caller is denied the table itself. A dropped table has none,
/// unless a share still publishes it.
async fn iceberg_files(
    caller: &Caller,
    view: &ControlView,
    name: &str,
    source: &IcebergSource,
) -> Result<Vec<Resource>, AdminError> {
    let Some((warehouse, entry)) = view.published_entry(source)? else {
        return Ok(Vec::new());
    };
    let locations = TableLocations::of(&entry);
    refuse_if_denied(caller, name, warehouse.name, entry).await?;
    let files = locations.iter().map(|(key, _)| {
        if locations.is_file(key) {
            Resource::Object { bucket: locations.bucket().to_owned(), key: key.to_owned() }
        } else {
            Resource::folder(locations.bucket(), key)
        }
    });
    Ok(files.collect())
}

fn refusal(name: &str, denied: Denied) -> AdminError {
    let why = format!("sharing or previewing table '{name}' needs permission to read all of it");
    let remedy = "ask an administrator for s3:GetObject on the table's whole folder (s3tables:GetTableData for a table of \
                  the catalog), with no Deny on any part of it";
    forbidden(denied, &why, remedy)
}

fn forbidden(denied: Denied, why: &str, remedy: &str) -> AdminError {
    if denied.is_unavailable {
        return denied.into();
    }
    AdminError::new(ErrorClass::Forbidden, "AccessDenied", format!("{denied}, and {why}"))
        .with_remedy(remedy)
}
