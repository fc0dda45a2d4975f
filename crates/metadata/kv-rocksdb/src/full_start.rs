//! Opens a store of derived rows on a file system that may be full.

use crate::home::{Home, Occupancy};
use crate::options::RocksOptions;
use crate::rocks_kv::RocksKv;
use crate::space::SpaceWatch;
use lakeport_kv::{DeferredKv, Error, Family, Headroom, Kv, MemKv};
use std::path::Path;
use std::sync::Arc;

/// How RocksDB and the standard library word `ENOSPC` and `EDQUOT`.
const NO_SPACE: [&str; 2] = ["No space left on device", "Disk quota exceeded"];

impl RocksKv {
    /// As [`RocksKv::open`] in a directory that exists. Without space to write, the store is opened read-only, as a
    /// [`DeferredKv`]. Blocks.
    pub fn open_or_defer(
        dir: &Path,
        families: &'static [Family],
        options: RocksOptions,
    ) -> Result<Arc<dyn Kv>, Error> {
        let home = Arc::new(Home::open(dir)?);
        let shortage = match open_with_room(dir, &home, families, &options) {
            Err(shortage @ Error::OutOfSpace { .. }) => shortage,
            opened => return opened,
        };
        let base: Arc<dyn Kv> = match home.occupancy() {
            Occupancy::Store => Arc::new(Self::open_read_only(&home, families, &options)?),
            Occupancy::Blank => Arc::new(MemKv::new()),
        };
        tracing::warn!(%shortage, "opened a store read-only until there is space");
        let dir = dir.to_owned();
        let open = move || open_with_room(&dir, &home, families, &options);
        Ok(Arc::new(DeferredKv::new(base, shortage, Box::new(open))))
    }
}

/// Opening writes files, so it is not tried where it would take the last free bytes.
fn open_with_room(
    dir: &Path,
    home: &Arc<Home>,
    families: &[Family],
    options: &RocksOptions,
) -> Result<Arc<dyn Kv>, Error> {
    let space = SpaceWatch::new(dir, options);
    if space.headroom() == Headroom::Exhausted {
        return Err(space.shortage(Headroom::Reserve));
    }
    match RocksKv::open_in(home, families, options) {
        Ok(kv) => Ok(Arc::new(kv)),
        Err(error) if NO_SPACE.iter().any(|words| error.to_string().contains(words)) => {
            space.refresh();
            Err(space.shortage(Headroom::Enough))
        }
        Err(error) => Err(error),
    }
}
