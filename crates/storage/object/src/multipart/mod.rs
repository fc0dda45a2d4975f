//! Uploads in parts: each part is written like an object and committed as a row of its upload;
//! completing adopts the rows that are named, in one small entry, and queues the others as garbage.

mod complete;
mod copy_part;
mod create;
mod list;
mod put_part;
mod upload_id;

pub use complete::{CompleteUpload, NamedPart};
pub use copy_part::CopyPart;
pub use create::CreateUpload;
pub(crate) use list::part_entry;
pub use list::{ListParts, ListUploads, PartEntry, PartsPage, UploadEntry, UploadsPage};
pub use put_part::{PartDone, PutPart};
pub use upload_id::UploadId;
