//! Adds sparse segments to a drive of a stopped scratch store: `sparse_segments COUNT DRIVE`.
//! Used by `benches/full_node.py`. Never run it on a store that you want to keep.

use lakeport_kv_rocksdb::{RocksKv, RocksOptions};
use lakeport_uring::{Choice, open_drive_io};
use std::io::Write;
use std::path::Path;
use std::sync::Arc;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [count, drive] = args.as_slice() else {
        return Err("usage: sparse_segments COUNT DRIVE".into());
    };
    let home = Path::new(drive).join("lakeport");
    let data = home.join("data");
    let io = open_drive_io(&data, Choice::Threads)?.io;
    let options = RocksOptions::default();
    let kv = RocksKv::open(&home.join("map"), &lakeport_drive::FAMILIES, options)?;
    let make_file = |name: &str, len: u64, header: &[u8]| {
        let mut file = std::fs::File::create_new(data.join(name))?;
        file.write_all(header)?;
        file.set_len(len)
    };
    lakeport_drive::add_sparse_segments(io, Arc::new(kv), count.parse()?, make_file).await?;
    Ok(())
}
