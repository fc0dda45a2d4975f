//! The table routes.

mod all;
pub(crate) mod answer;
mod branches;
mod commit;
mod create;
mod edit;
mod leave;
mod load;
mod locations;
mod purge;
mod register;
mod relocate;
mod rename;
mod repeat;
mod reports;
mod restore;
pub(crate) mod undrop;
pub(crate) mod validated;

pub use all::tables_of;
pub(crate) use commit::{Commits, Step, commit_table, commit_transaction};
pub(crate) use create::{check_free, create_table};
pub use edit::Updates;
pub(crate) use leave::{drop_table, leave, unregister_table};
pub(crate) use load::{exists, list, list_tables, load_table, table_exists};
pub use load::{unchanged, wanted_snapshots};
pub(crate) use locations::{add_location, list_locations, remove_location};
pub use purge::{Delay, DelayedPurge, delayed_purges, finish_purges};
pub(crate) use register::{check_table, register_table};
pub(crate) use relocate::location_taken;
pub(crate) use rename::{rename_table, rename_view};
pub(crate) use reports::report_metrics;
pub use reports::{REPORT_BYTES_MAX, count_report};
