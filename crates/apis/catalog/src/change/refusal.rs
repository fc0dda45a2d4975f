//! Translates the refusals of control state into client errors. A refused command has changed
//! nothing.
//!
//! The details of refusals are part of the replicated format and can't be reworded, so the messages
//! that users know from Iceberg Java are built here from the command.

use crate::api::CatalogApi;
use crate::error::{Error, Kind};
use crate::names::{dotted, no_such_namespace};
use crate::rights::Name;
use crate::tables::location_taken;
use lakeport_metadata::control::ControlView;
use lakeport_proto::control::command::Kind as Command;
use lakeport_proto::control::entry_change::Change;
use lakeport_proto::control::outcome::Kind as Outcome;
use lakeport_proto::control::{ChangeEntries, EntryChange, EntryKind, Reason, Refused};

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
        // The limit on stored idempotent responses is reached, which is temporary.
        Reason::LimitReached if command.once.is_some() => Error::new(Kind::NotNow, &why.detail),
        _ => refusal(why),
    }
}

/// Translates the refusal of a command that affects a single table or view.
fn of_entry(why: &Refused, change: &EntryChange) -> Option<Error> {
    let name = Name { kind: change.kind(), levels: &change.levels, name: &change.name };
    let (target, facts) = match change.change.as_ref()? {
        Change::Rename(to) => {
            let levels = &to.to_levels;
            let name = &to.to_name;
            (Name { kind: change.kind(), levels, name }, None)
        }
        Change::Create(create) | Change::Restore(create) | Change::Undrop(create) => {
            (name, create.facts.as_ref())
        }
        Change::Recover(recover) => (name, recover.entry.as_ref()?.facts.as_ref()),
        Change::Swap(swap) => (name, swap.facts.as_ref()),
        Change::Remove(_)
        | Change::Locations(_)
        | Change::KmsKey(_)
        | Change::Properties(_)
        | Change::Release(_) => (name, None),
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

/// The detail of a refusal contains this text if the UUID is taken, as opposed to the name.
const UUID_TAKEN: &str = "a table or view with the uuid ";

/// Translates a refusal, with specific messages for namespace commands.
fn of_command(why: &Refused, command: &Command) -> Error {
    let levels = match command {
        // The missing namespace is the parent.
        Command::CreateNamespace(create) if why.reason() == Reason::NoSuchNamespace => {
            create.levels.split_last().map_or(&[][..], |(_, parent)| parent)
        }
        Command::CreateNamespace(create) => &create.levels[..],
        Command::UpdateNamespace(update) => &update.levels[..],
        Command::RemoveNamespace(remove) => &remove.levels[..],
        _ => return refusal(why),
    };
    let name = dotted(levels);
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

/// Translates any refusal by its reason alone.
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
        // The cluster is being upgraded, or the bucket is being created or deleted.
        Reason::WrongState | Reason::NotBootstrapped | Reason::BucketBusy => (Kind::NotNow, ""),
        Reason::InvalidCommand | Reason::InvalidName | Reason::ReservedName => {
            (Kind::Malformed, "")
        }
        _ => (Kind::Invalid, ""),
    };
    Error::new(kind, format!("{lead}{}", why.detail))
}

/// Proposes a change of a warehouse or namespace and waits for its outcome. These changes are small
/// and rare, so an unknown outcome is left to the client to check.
pub async fn decide(api: &CatalogApi, command: Command) -> Result<Outcome, Error> {
    match api.gateway.metadata().propose_control(command.clone()).await? {
        Outcome::Refused(why) => Err(of_command(&why, &command)),
        done => Ok(done),
    }
}

/// Returns the state that a command would produce, without proposing it. Fails if the command would
/// be refused.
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
