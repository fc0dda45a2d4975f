//! The column types that a client reads natively.

use serde::{Deserialize, Serialize};

/// The types that copies keep. Otherwise a variant becomes JSON text, and a geometry or geography binary WKB.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptTypes {
    pub variant: bool,
    pub geospatial: bool,
}

impl KeptTypes {
    pub const ALL: [Self; 4] = [
        Self { variant: false, geospatial: false },
        Self { variant: true, geospatial: true },
        Self { variant: true, geospatial: false },
        Self { variant: false, geospatial: true },
    ];

    #[allow(clippy::trivially_copy_pass_by_ref, reason = "for serde")]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
