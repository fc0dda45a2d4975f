//! Iceberg tables that PyIceberg wrote, read as recipients read them, against the rows that PyIceberg
//! reads.

mod changes;
mod recipient;
mod refusals;
mod stories;
mod story;
