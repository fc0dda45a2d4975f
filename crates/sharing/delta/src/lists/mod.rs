//! Lists of shares, schemas, tables and volumes, in pages.

mod items;
mod page;
mod volumes;

pub(crate) use items::{all_tables, schemas, share, shares, table, tables};
pub(crate) use volumes::{all_volumes, volume, volumes};
