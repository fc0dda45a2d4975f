//! Extent headers, with the trailers and tombstones stored in them.

use crate::Target;

pub(crate) const TARGET: Target =
    Target { name: "extent", run: lakeport_drive::fuzz_extent, seeds };

fn seeds() -> Vec<Vec<u8>> {
    let pages =
        include_bytes!("../../../crates/storage/drive/tests/data/v1/segment.bin").chunks(4096);
    let headers = pages.filter(|page| page.starts_with(b"LKPEXTNT"));
    headers.map(<[u8]>::to_vec).collect()
}
