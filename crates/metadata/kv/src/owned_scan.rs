use crate::{Error, RowIter, Rows};
use bytes::Bytes;
use self_cell::self_cell;
use std::sync::Arc;

self_cell!(
    /// A scan that owns the view that it reads.
    pub(crate) struct OwnedScan {
        owner: Arc<dyn Rows>,
        #[not_covariant]
        dependent: RowIter,
    }
);

impl Iterator for OwnedScan {
    type Item = Result<(Bytes, Bytes), Error>;

    fn next(&mut self) -> Option<Self::Item> {
        self.with_dependent_mut(|_, scan| scan.next())
    }
}
