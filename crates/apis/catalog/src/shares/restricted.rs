//! Tables with a column list, masks or filters. Recipients get only copies, which
//! `lakeport-share-rewrite` makes.

use super::lookup::FoundTable;
use crate::error::{Error, Kind};
use crate::request::CatalogRequest;
use lakeport_metadata::control::ControlView;
use lakeport_share_rewrite::IcebergCopies;
use lakeport_table_read::{At, Error as TableError};
use lakeport_types::{ErrorClass, HasClass};

/// Opens the caller's copies of the table's latest version.
pub(super) async fn open(
    req: &CatalogRequest,
    view: &ControlView,
    found: &FoundTable,
) -> Result<IcebergCopies, Error> {
    let rewriter = &req.api.rewriter;
    let recipient = req.recipient()?;
    if recipient.is_outdated(view)? {
        return Err(Error::new(Kind::NotNow, "Your access changed during the request. Try again"));
    }
    let table = rewriter.resolve(view, found.share, found.table.clone(), &recipient.attributes);
    let copies = rewriter.open_for_iceberg(
        table.await.map_err(explain)?,
        recipient.recipient_id,
        At::Latest,
    );
    copies.await.map_err(explain)
}

/// Translates an error without the paths, column names and values that a table may withhold. Those
/// are only logged.
#[allow(clippy::needless_pass_by_value, reason = "for map_err")]
pub(super) fn explain(error: TableError) -> Error {
    let (kind, message) = match (&error, error.class()) {
        (TableError::Parameter { .. }, _) => return Error::new(Kind::Forbidden, error.to_string()),
        (TableError::NotPublished { .. }, _) => {
            return Error::new(Kind::NoSuchTable, error.to_string());
        }
        (TableError::FilesOverwritten { .. } | TableError::ChangesUnavailable { .. }, _) => {
            return Error::new(Kind::Invalid, error.to_string());
        }
        (TableError::Deadline, _) => {
            (Kind::NotNow, "this large table is still being prepared: try again in a minute")
        }
        (TableError::InvalidView { .. }, _) => {
            (Kind::Invalid, "the table is closed, because its schema has changed: ask its provider")
        }
        (_, ErrorClass::InvalidInput) => (
            Kind::Invalid,
            "the table can't be read: ask its provider, whose server log has the cause",
        ),
        (_, ErrorClass::NotFound) => (Kind::NoSuchTable, "the shared table has no data"),
        (_, ErrorClass::Unavailable | ErrorClass::Throttled) => {
            (Kind::NotNow, "the table can't be read now, try again")
        }
        _ => (Kind::Internal, "the table can't be read"),
    };
    tracing::warn!(%error, "a shared table can't be served to Iceberg clients");
    Error::new(kind, message)
}
