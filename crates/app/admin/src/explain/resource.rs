//! Turns what a question names into the resource and the condition keys that a real request for its action would have.

use crate::error::AdminError;
use crate::router::Admin;
use crate::table_access::target::{Entry, Namespace, Target, Unknown};
use lakeport_gateway::{Context, Resource};
use lakeport_iam::Action;
use lakeport_metadata::control::{ControlView, TableLocations};

const S3_ARN: &str = "arn:aws:s3:::";
const TABLES_ARN: &str = "arn:aws:s3tables:::bucket/";

pub(super) struct Asked {
    pub(super) resource: Resource,
    /// The table or view that the resource is.
    pub(super) entry: Option<Entry>,
}

impl From<Resource> for Asked {
    fn from(resource: Resource) -> Self {
        Self { resource, entry: None }
    }
}

/// What the catalog authorises an action on.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Level {
    Warehouse,
    Namespace,
    /// The warehouse, with the name that a table is to get.
    NewTable,
    NewView,
    Table,
    View,
}

impl Level {
    fn of(action: Action) -> Self {
        let name = action.as_str();
        match action {
            Action::CreateTable | Action::RegisterTable => Self::NewTable,
            Action::CreateView | Action::RegisterView => Self::NewView,
            Action::ListTables | Action::ListViews => Self::Namespace,
            Action::GetConfig => Self::Warehouse,
            _ if name.contains("Warehouse") => Self::Warehouse,
            _ if name.contains("Namespace") || name.contains("Function") => Self::Namespace,
            _ if name.ends_with("View") => Self::View,
            _ => Self::Table,
        }
    }
}

/// Also sets the names in `context`.
pub(super) async fn resolve(
    admin: &Admin,
    view: &ControlView,
    action: Action,
    text: &str,
    context: &mut Context,
) -> Result<Asked, AdminError> {
    if let Some(name) = text.strip_prefix("arn:lakeport:sharing:::share/") {
        return Ok(Resource::NamedShare(name.to_owned()).into());
    }
    if let Some(name) = text.strip_prefix("arn:lakeport:sharing:::recipient/") {
        return Ok(Resource::NamedRecipient(name.to_owned()).into());
    }
    if action == Action::ListWarehouses {
        return Ok(Resource::Warehouses.into());
    }
    let is_of_catalog = action.as_str().starts_with("s3tables:");
    let path = text.strip_prefix(S3_ARN).or_else(|| text.strip_prefix("s3://"));
    if matches!(path.unwrap_or(text), "" | "*") {
        if is_of_catalog {
            return Err(AdminError::invalid(format!("{action} needs a resource"))
                .with_remedy("name it as WAREHOUSE[/NAMESPACE[/TABLE]]"));
        }
        return Ok(Resource::Server.into());
    }
    let target = match (text.strip_prefix(TABLES_ARN), path) {
        (Some(rest), _) => of_tables_arn(view, rest)?,
        (None, Some(path)) => Target::at_path(view, &format!("s3://{path}"))?,
        (None, None) if text.starts_with("arn:") => {
            return Err(AdminError::invalid(format!("'{text}' is not the ARN of a resource")));
        }
        (None, None) => Target::at_path(view, text)?,
    };
    if is_of_catalog {
        return in_catalog(admin, view, action, target, context).await;
    }
    let locations = match &target {
        _ if !context.over_s3 => None,
        Target::Entry(entry) => Some(TableLocations::of(&entry.row)),
        Target::Unknown(unknown) => {
            unknown.delta_url(admin).await?.map(|url| TableLocations::single(&url))
        }
        Target::Namespace(_) => None,
    };
    if let Some(locations) = locations {
        return Ok(of_files(action, &locations, context).into());
    }
    if text.starts_with(TABLES_ARN) {
        return Err(AdminError::invalid(format!("{action} is not performed on '{text}'"))
            .with_remedy("name a bucket, an object or an existing table"));
    }
    let path = path.unwrap_or(text);
    let resource = match path.split_once('/').unwrap_or((path, "")) {
        (bucket, "") => Resource::Bucket(bucket.to_owned()),
        (bucket, key) => Resource::Object { bucket: bucket.to_owned(), key: key.to_owned() },
    };
    Ok(resource.into())
}

fn of_tables_arn(view: &ControlView, path: &str) -> Result<Target, AdminError> {
    let (warehouse, uuid) = match path.split('/').collect::<Vec<_>>()[..] {
        [warehouse] => (warehouse, None),
        [warehouse, "table" | "view", id] if let Ok(uuid) = id.parse() => (warehouse, Some(uuid)),
        _ => {
            return Err(AdminError::invalid(format!(
                "a table is {TABLES_ARN}WAREHOUSE/table/UUID"
            ))
            .with_remedy("or name it as WAREHOUSE/NAMESPACE/TABLE"));
        }
    };
    let entry = uuid.map(|uuid| Entry::by_uuid(view, warehouse, uuid)).transpose()?.flatten();
    let unknown = Unknown { bucket: warehouse.to_owned(), uuid, ..Unknown::default() };
    Ok(entry.map_or(Target::Unknown(unknown), Target::Entry))
}

/// For an S3 action, a table stands for all the files in its location.
fn of_files(action: Action, locations: &TableLocations, context: &mut Context) -> Resource {
    let name = action.as_str();
    let files = Resource::folder(locations.bucket(), locations.current());
    if !name.contains("Bucket") && (name.contains("Object") || name.contains("Multipart")) {
        return files;
    }
    if let (Resource::Folder { prefix, .. }, true) = (files, name.starts_with("s3:ListBucket")) {
        context.prefix = Some(prefix);
    }
    Resource::Bucket(locations.bucket().to_owned())
}

async fn in_catalog(
    admin: &Admin,
    view: &ControlView,
    action: Action,
    target: Target,
    context: &mut Context,
) -> Result<Asked, AdminError> {
    let level = Level::of(action);
    let is_on_entry = matches!(level, Level::Table | Level::View);
    // A file stands for its table.
    let holder = match &target {
        Target::Unknown(Unknown { bucket, folder: Some(key), .. }) if is_on_entry => {
            Entry::holding(view, bucket, key)?
        }
        _ => None,
    };
    let (warehouse, mut names) = match holder.map_or(target, Target::Entry) {
        Target::Entry(entry) if is_on_entry => return of_entry(action, level, entry, context),
        Target::Entry(Entry { warehouse, row }) => {
            let name = matches!(level, Level::NewTable | Level::NewView).then_some(row.name);
            (warehouse, row.levels.into_iter().chain(name).collect())
        }
        Target::Namespace(Namespace { warehouse, levels }) => {
            context.namespace = (level != Level::Warehouse).then_some(levels);
            let resource = match level {
                Level::Table => Resource::Tables(warehouse),
                Level::View => Resource::Views(warehouse),
                _ => Resource::Warehouse(warehouse),
            };
            return Ok(resource.into());
        }
        // A policy can name a table that is yet to be registered.
        Target::Unknown(Unknown { bucket: warehouse, uuid: Some(uuid), folder: None, .. })
            if is_on_entry =>
        {
            let resource = match level {
                Level::View => Resource::View { warehouse, uuid },
                _ => Resource::Table { warehouse, uuid },
            };
            return Ok(resource.into());
        }
        Target::Unknown(unknown) if is_on_entry => return Err(unknown.not_in_catalog(admin).await),
        Target::Unknown(Unknown { bucket, names, .. }) => (bucket, names),
    };
    match level {
        Level::NewTable if names.len() > 1 => context.table_name = names.pop(),
        Level::NewView if names.len() > 1 => context.view_name = names.pop(),
        _ => {}
    }
    context.namespace = (level != Level::Warehouse).then_some(names);
    Ok(Resource::Warehouse(warehouse).into())
}

fn of_entry(
    action: Action,
    level: Level,
    entry: Entry,
    context: &mut Context,
) -> Result<Asked, AdminError> {
    if entry.is_view() != (level == Level::View) {
        let (kind, fitting) = if entry.is_view() {
            ("view", Action::GetView)
        } else {
            ("table", Action::GetTableData)
        };
        let message =
            format!("'{}' is a {kind}, and {action} is not performed on one", entry.path());
        return Err(AdminError::invalid(message)
            .with_remedy(format!("ask about an action such as {fitting}")));
    }
    let (resource, named) = entry.resource(context);
    *context = named;
    Ok(Asked { resource, entry: Some(entry) })
}
