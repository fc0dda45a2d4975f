//! Data files of shared tables: presigned URLs, their grants, and serving them.

pub(crate) mod converted_files;
pub(crate) mod current_files;
pub(crate) mod data_files;
pub(crate) mod directories;
pub(crate) mod entry_files;
pub(crate) mod file_url;
pub(crate) mod grant;
pub(crate) mod grant_rows;
pub(crate) mod neighbours;
pub(crate) mod prepared_urls;
mod previous_release;
pub(crate) mod retained_files;
pub(crate) mod shared_files;
mod short_reads;
pub(crate) mod virtual_files;
