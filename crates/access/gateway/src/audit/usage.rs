//! What a request adds to its recipient's usage, and the mark of requests that add none.

use super::trace::note;
use parking_lot::Mutex;
use std::sync::Arc;
use uuid::Uuid;

/// The UUID version of the IDs of the doctor's tokens. All other tokens have version 4.
const DOCTOR_VERSION: u8 = 8;

/// Why a request with the permission of a query does not count as one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// The first rows of a table, for the portal.
    Preview,
    /// An asynchronous query whose files are not ready.
    Pending,
    /// A page after the first.
    NextPage,
}

/// The file lines of a response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Listed {
    pub n_files: u64,
    pub bytes: u64,
    pub n_rows: u64,
    pub n_files_without_rows: u64,
}

/// The sums of a response's file lines. Its body adds to them after the handler has returned.
#[derive(Clone, Debug, Default)]
pub struct Listing(Arc<Mutex<Listed>>);

impl Listing {
    /// Adds files by their size and, if it is known, their number of rows.
    pub fn add(&self, files: impl IntoIterator<Item = (u64, Option<u64>)>) {
        let mut listed = self.0.lock();
        for (bytes, n_rows) in files {
            listed.n_files += 1;
            listed.bytes = listed.bytes.saturating_add(bytes);
            listed.n_rows = listed.n_rows.saturating_add(n_rows.unwrap_or(0));
            listed.n_files_without_rows += u64::from(n_rows.is_none());
        }
    }

    pub fn sums(&self) -> Listed {
        *self.0.lock()
    }
}

/// Notes that the response lists files, and returns where to add them.
pub fn listing() -> Listing {
    let listing = Listing::default();
    note(|event| event.listing = Some(listing.clone()));
    listing
}

pub fn purpose(purpose: Purpose) {
    note(|event| event.purpose = Some(purpose));
}

/// Marks a new token's ID as that of the owner's doctor. Only the server chooses IDs, so no recipient can forge the mark.
/// File URLs and vended credentials carry the ID, so their requests are recognised after the token's removal too.
pub fn doctor_token_id(id: Uuid) -> Uuid {
    let mut bytes = id.into_bytes();
    bytes[6] = (DOCTOR_VERSION << 4) | (bytes[6] & 0x0f);
    Uuid::from_bytes(bytes)
}

pub fn is_doctor_token(id: Uuid) -> bool {
    id.as_bytes()[6] >> 4 == DOCTOR_VERSION
}
