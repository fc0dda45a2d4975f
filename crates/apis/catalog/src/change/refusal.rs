//! What clients are told when control state refuses a change. Nothing was changed then.
//!
//! The details of refusals are part of the replicated format and can't be reworded. So the messages that users of Iceberg
//! know from its Java library are made here, from the command.

use crate::api::CatalogApi;
use crate::error::{Error, Kind};
use crate::names::{no_such_namespace, rendered};
use crate::rights::Name;
use crate::tables::location_taken;
use lakeport_metadata::control::ControlView;
use lakeport_proto::control::command::Kind as Command;
use lakeport_proto::control::entry_change::Change;
use lakeport_proto::control::outcome::Kind as Outcome;
use lakeport_proto::control::{ChangeEntries, EntryChange, EntryKind, Reason, Refused};

/// The refusal of a change to tables and views.
pub(super) fn refused(why: &Refused, command: &ChangeEntries) -> Error {
    if let [only] = &command.changes[..]
        && let Some(error) = of_entry(why, only)
    {
        return error;
    }
    let is_view = |kind: i32| kind == EntryKind::EntryView as i32;
    let are_views = command.changes.iter().any(|c| is_view(c.kind));
    match why.reason() {
        Reason::NoSuchEntry if are_views => Error::new(Kind::NoSuchView, &why.detail),
        // So much happens at once that answers can't be remembered: in a moment they can.
        Reason::LimitReached if command.once.is_some() => Error::new(Kind::NotNow, &why.detail),
        _ => refusal(why),
    }
}

/// The refusal of a command that is about one table or view.
fn of_entry(why: &Refused, change: &EntryChange) -> Option<Error> {
    let name = Name { kind: change.kind(), levels: &change.levels, name: &change.name };
    let (target, facts) = match change.change.as_ref()? {
        Change::Rename(to) => {
            let (levels, name) = (&to.to_levels, &to.to_name);
            (Name { kind: change.kind(), levels, name }, None)
        }
        Change::Create(create) | Change::Restore(create) | Change::Undrop(create) => {
            (name, create.facts.as_ref())
        }
        Change::Swap(swap) => (name, swap.facts.as_ref()),
        Change::Remove(_) | Change::Locations(_) | Change::KmsKey(_) | Change::Release(_) => {
            (name, None)
        }
    };
    match why.reason() {
        Reason::NoSuchEntry => Some(name.is_missing()),
        Reason::NoSuchNamespace => Some(no_such_namespace(target.levels)),
        Reason::EntryExists if !why.detail.contains(UUID_TAKEN) => {
            Some(target.is_taken_by(target.kind))
        }
        Reason::LocationTaken => Some(location_taken(&facts?.location)),
        _ => None,
    }
}

/// Part of the detail of a refusal whose UUID is taken, and not its name.
const UUID_TAKEN: &str = "a table or view with the uuid ";

/// The refusal of a change to a namespace or warehouse.
fn of_command(why: &Refused, command: &Command) -> Error {
    let levels = match command {
        // What is missing is its parent.
        Command::CreateNamespace(create) if why.reason() == Reason::NoSuchNamespace => {
            create.levels.split_last().map_or(&[][..], |(_, parent)| parent)
        }
        Command::CreateNamespace(create) => &create.levels[..],
        Command::UpdateNamespace(update) => &update.levels[..],
        Command::RemoveNamespace(remove) => &remove.levels[..],
        _ => return refusal(why),
    };
    let name = rendered(levels);
    match why.reason() {
        Reason::NoSuchNamespace => no_such_namespace(levels),
        Reason::NamespaceExists => {
            Error::new(Kind::AlreadyExists, format!("Namespace already exists: {name}"))
        }
        Reason::NotEmpty => {
            let message = format!(
                "Namespace {name} is not empty: drop its tables, views and namespaces first"
            );
            Error::new(Kind::NotEmpty, message)
        }
        _ => refusal(why),
    }
}

/// The refusal of any change to the catalog.
fn refusal(why: &Refused) -> Error {
    let (kind, lead) = match why.reason() {
        Reason::NoSuchWarehouse | Reason::NoSuchBucket => {
            (Kind::NoSuchWarehouse, "Warehouse does not exist: ")
        }
        Reason::NoSuchNamespace => (Kind::NoSuchNamespace, "Namespace does not exist: "),
        Reason::NoSuchEntry => (Kind::NoSuchTable, "Table does not exist: "),
        Reason::NamespaceExists => (Kind::AlreadyExists, "Namespace already exists: "),
        Reason::EntryExists => (Kind::AlreadyExists, "Table already exists: "),
        Reason::WarehouseExists => (Kind::AlreadyExists, "Warehouse already exists: "),
        Reason::NotEmpty => (Kind::NotEmpty, ""),
        Reason::KeyReused => (Kind::Contradiction, ""),
        Reason::PointerMoved | Reason::StaleRevision => (Kind::CommitFailed, "Cannot commit: "),
        // A cluster that is being upgraded, a bucket on its way in or out.
        Reason::WrongState | Reason::NotBootstrapped | Reason::BucketBusy => (Kind::NotNow, ""),
        Reason::InvalidCommand | Reason::InvalidName | Reason::ReservedName => {
            (Kind::Malformed, "")
        }
        _ => (Kind::Invalid, ""),
    };
    Error::new(kind, format!("{lead}{}", why.detail))
}

/// Proposes a change of a warehouse or namespace and waits for its outcome.
///
/// # Errors
/// It was refused, or not even proposed; or nobody knows. These changes are small and rare: a client
/// that is told so looks for itself.
pub async fn decide(api: &CatalogApi, command: Command) -> Result<Outcome, Error> {
    match api.gateway.metadata().propose_control(command.clone()).await? {
        Outcome::Refused(why) => Err(of_command(&why, &command)),
        done => Ok(done),
    }
}

/// The state after a command, which is not proposed.
///
/// # Errors
/// It would be refused.
pub(crate) fn preview(
    api: &CatalogApi,
    view: &ControlView,
    command: &Command,
) -> Result<ControlView, Error> {
    let after = view.try_preview(command, api.now());
    after.map_err(|error| Error::unexpected(&error))?.map_err(|why| match command {
        Command::ChangeEntries(command) => refused(&why, command),
        _ => of_command(&why, command),
    })
}
