use lakeport_kv::{Error, Family};
use rocksdb::{BoundColumnFamily, DB};
use std::sync::Arc;

pub(crate) fn column<'a>(db: &'a DB, family: Family) -> Result<Arc<BoundColumnFamily<'a>>, Error> {
    db.cf_handle(family.0).ok_or(Error::UnknownFamily { family: family.0 })
}
