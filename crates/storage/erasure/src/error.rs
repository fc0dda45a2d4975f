use lakeport_types::{ErrorClass, HasClass};

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("{present} cells of the stripe are present, {needed} are needed")]
    TooFewCells {
        present: usize,
        /// k.
        needed: usize,
    },
    #[error("{given} cells were listed for a stripe of {width}")]
    WrongWidth {
        given: usize,
        /// k+m.
        width: usize,
    },
    #[error("there is no shard {shard} in a stripe of {width}")]
    NoSuchShard {
        shard: usize,
        /// k+m.
        width: usize,
    },
    /// Geometry, cell size or object size is none that this store ever writes.
    #[error("invalid layout: EC {data}+{parity}, cells of {cell_bytes} bytes, size {size}")]
    InvalidLayout {
        /// k.
        data: u8,
        /// m.
        parity: u8,
        /// Bytes of a full cell.
        cell_bytes: u32,
        size: u64,
    },
}

impl HasClass for Error {
    fn class(&self) -> ErrorClass {
        match self {
            // More drives may answer later.
            Self::TooFewCells { .. } => ErrorClass::Unavailable,
            Self::WrongWidth { .. } | Self::NoSuchShard { .. } => ErrorClass::Internal,
            // It was read from a record or a trailer.
            Self::InvalidLayout { .. } => ErrorClass::Corruption,
        }
    }
}
