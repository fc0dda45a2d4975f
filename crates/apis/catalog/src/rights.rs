//! Authorisation. Every route checks permissions here, and the gateway evaluates the policies.
//!
//! Only a caller who may perform an action on every table of a warehouse learns that a table is
//! missing. All others get 403 for missing and forbidden tables alike.

use crate::api::{Warehouse, id_of};
use crate::error::{Error, Kind};
use crate::location::Location;
use crate::request::CatalogRequest;
use lakeport_gateway::{Context, Resource};
use lakeport_iam::Action;
use lakeport_metadata::control::ControlView;
use lakeport_proto::control::{EntryKind, EntryRow};
use uuid::Uuid;

/// The resource that an action is authorised on.
#[derive(Clone, Copy)]
pub enum On<'a> {
    Bucket(&'a str),
    Objects(&'a str),
    /// All objects below a location.
    Files(&'a Location),
    File(&'a Location),
    Warehouses,
    /// A warehouse, whether or not it exists.
    Warehouse(&'a str),
    /// A namespace, or its contents as a whole.
    Namespace(&'a str, &'a [String]),
    /// A table or view that is to be created with this name.
    New(&'a str, &'a Name<'a>),
    /// A table or view that is to be registered from this metadata file.
    Registered(&'a str, &'a Name<'a>, &'a str),
    /// An existing table or view.
    Entry(&'a str, &'a EntryRow),
    /// An existing table or view, under the name that it is to be renamed to.
    Renamed(&'a str, &'a EntryRow, &'a Name<'a>),
    /// A table or view that does not exist.
    Missing(&'a str, &'a Name<'a>),
}

#[derive(Clone, Copy, Debug, derive_more::Display)]
#[display("{}.{name}", self.levels.join("."))]
pub struct Name<'a> {
    pub(crate) kind: EntryKind,
    pub(crate) levels: &'a [String],
    pub(crate) name: &'a str,
}

impl<'a> Name<'a> {
    pub fn table(levels: &'a [String], name: &'a str) -> Self {
        let kind = EntryKind::EntryTable;
        Self { kind, levels, name }
    }

    pub(crate) fn view(levels: &'a [String], name: &'a str) -> Self {
        let kind = EntryKind::EntryView;
        Self { kind, levels, name }
    }

    pub fn of(row: &'a EntryRow) -> Self {
        Self { kind: row.kind(), levels: &row.levels, name: &row.name }
    }

    /// Builds the not-found error. This and the following messages match those of Iceberg Java,
    /// which users and tests look for.
    pub(crate) fn is_missing(&self) -> Error {
        let kind = match self.kind {
            EntryKind::EntryView => Kind::NoSuchView,
            _ => Kind::NoSuchTable,
        };
        Error::new(kind, format!("{} does not exist: {self}", word(self.kind)))
    }

    /// Builds the error for a name that an entry of `kind` already has.
    pub(crate) fn is_taken_by(&self, kind: EntryKind) -> Error {
        let message = if kind == self.kind {
            format!("{} already exists: {self}", word(kind))
        } else {
            format!("{} with same name already exists: {self}", word(kind))
        };
        Error::new(Kind::AlreadyExists, message)
    }

    /// Builds the error for a rename to a name that an entry of `kind` already has.
    pub(crate) fn cannot_become(&self, to: &Self, kind: EntryKind) -> Error {
        let message = format!("Cannot rename {self} to {to}. {} already exists", word(kind));
        Error::new(Kind::AlreadyExists, message)
    }

    fn resource(&self, warehouse: &str, uuid: Uuid) -> Resource {
        let warehouse = warehouse.to_owned();
        match self.kind {
            EntryKind::EntryView => Resource::View { warehouse, uuid },
            _ => Resource::Table { warehouse, uuid },
        }
    }

    /// Adds the name to the condition keys of policies.
    pub fn describe(&self, context: &mut Context) {
        context.namespace = Some(self.levels.to_vec());
        let name = Some(self.name.to_owned());
        match self.kind {
            EntryKind::EntryView => context.view_name = name,
            _ => context.table_name = name,
        }
    }
}

fn word(kind: EntryKind) -> &'static str {
    match kind {
        EntryKind::EntryView => "View",
        _ => "Table",
    }
}

impl CatalogRequest {
    /// Checks that the caller may perform `action`, and fails with [`Kind::Forbidden`] otherwise.
    pub async fn may(&self, action: Action, on: On<'_>) -> Result<(), Error> {
        let (resource, context) = self.resource(on)?;
        Ok(self.caller.authorize_in(action, &resource, &context).await?)
    }

    /// Checks only that no policy explicitly denies `action`, and fails with [`Kind::Forbidden`] if
    /// one does.
    pub(crate) async fn refuse_if_denied(&self, action: Action, on: On<'_>) -> Result<(), Error> {
        let (resource, context) = self.resource(on)?;
        Ok(self.caller.refuse_if_denied(action, &resource, &context).await?)
    }

    fn resource(&self, on: On<'_>) -> Result<(Resource, Context), Error> {
        let mut context = self.caller.context();
        let resource = match on {
            On::Bucket(name) => Resource::Bucket(name.to_owned()),
            On::Objects(name) => Resource::folder(name, ""),
            On::Files(location) => Resource::folder(location.bucket(), location.key()),
            On::File(location) => Resource::Object {
                bucket: location.bucket().to_owned(),
                key: location.key().to_owned(),
            },
            On::Warehouses => Resource::Warehouses,
            On::Warehouse(name) => Resource::Warehouse(name.to_owned()),
            On::Namespace(warehouse, levels) => {
                context.namespace = Some(levels.to_vec());
                Resource::Warehouse(warehouse.to_owned())
            }
            On::New(warehouse, name) => {
                name.describe(&mut context);
                Resource::Warehouse(warehouse.to_owned())
            }
            On::Registered(warehouse, name, file) => {
                name.describe(&mut context);
                context.register_location = Some(file.to_owned());
                Resource::Warehouse(warehouse.to_owned())
            }
            On::Entry(warehouse, row) => {
                let name = Name::of(row);
                name.describe(&mut context);
                name.resource(warehouse, id_of("entry", &row.uuid)?)
            }
            On::Renamed(warehouse, row, name) => {
                name.describe(&mut context);
                name.resource(warehouse, id_of("entry", &row.uuid)?)
            }
            On::Missing(warehouse, name) => {
                name.describe(&mut context);
                name.resource(warehouse, Uuid::nil())
            }
        };
        Ok((resource, context))
    }

    /// Looks up the warehouse in the request path. If it does not exist, a caller without
    /// permission on it gets 403 instead of 404.
    pub async fn warehouse(&self, view: &ControlView) -> Result<Warehouse, Error> {
        // The routes under `/warehouses` call the parameter `warehouse`.
        let name = match self.param("prefix") {
            "" => self.param("warehouse"),
            prefix => prefix,
        };
        match Warehouse::find(view, name) {
            Err(error) if error.kind == Kind::NoSuchWarehouse => {
                self.may(self.action, On::Warehouse(name)).await?;
                Err(error)
            }
            found => found,
        }
    }

    /// Looks up a table or view, and checks that the caller may perform `action` on it.
    pub async fn entry(
        &self,
        view: &ControlView,
        warehouse: &Warehouse,
        name: &Name<'_>,
        action: Action,
    ) -> Result<EntryRow, Error> {
        let found = view.entry(warehouse.id, name.levels, name.name)?;
        match found.filter(|row| row.kind() == name.kind) {
            Some(row) => {
                self.may(action, On::Entry(warehouse.name(), &row)).await?;
                Ok(row)
            }
            None => {
                self.may(action, On::Missing(warehouse.name(), name)).await?;
                Err(name.is_missing())
            }
        }
    }

    /// Returns a current view, and the warehouse and namespace levels in the request path.
    pub(crate) async fn namespace(&self) -> Result<(ControlView, Warehouse, Vec<String>), Error> {
        let view = self.api.view().await?;
        let warehouse = self.warehouse(&view).await?;
        let levels = self.levels(&view)?;
        Ok((view, warehouse, levels))
    }

    /// Returns the levels of the namespace in the request path.
    pub fn levels(&self, view: &ControlView) -> Result<Vec<String>, Error> {
        let separator = self.api.separator(view)?;
        crate::names::levels(self.param("namespace"), separator)
    }
}
