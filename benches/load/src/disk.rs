//! What the disk below gives at all: reads and synced writes around the page cache, as Lakeport's
//! drives do them. Without it a figure of a shared virtual disk says little.

use crate::args::{Args, Operation};
use crate::client::Seen;
use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::time::Instant;

const ALIGN: usize = 4096;
/// Each client has a file of this many bytes; more than a drive keeps in a small cache of its own.
const FILE_BYTES: u64 = 256 << 20;

struct Aligned {
    bytes: Vec<u8>,
    from: usize,
}

impl Aligned {
    fn new(len: usize) -> Self {
        let mut bytes = vec![0; len + ALIGN];
        let from = bytes.as_ptr().align_offset(ALIGN);
        let mut x = 0x9e37_79b9_7f4a_7c15u64;
        for chunk in bytes.chunks_mut(8) {
            x ^= x << 13;
            x ^= x >> 7;
            x ^= x << 17;
            chunk.copy_from_slice(&x.to_le_bytes()[..chunk.len()]);
        }
        Self { bytes, from }
    }

    fn slice(&mut self, len: usize) -> &mut [u8] {
        &mut self.bytes[self.from..self.from + len]
    }
}

/// Makes the client's file whole, so that what is measured allocates nothing.
///
/// # Errors
/// When the folder does not take it, or knows no direct I/O.
pub(crate) fn prepare(args: &Args, index: usize) -> io::Result<File> {
    let path = args.directory.join(format!("disk-{index}"));
    let mut options = File::options();
    options.read(true).write(true).create(true).truncate(false);
    let file = options.custom_flags(libc::O_DIRECT).open(path)?;
    let mut buffer = Aligned::new(1 << 20);
    let mut at = file.metadata()?.len();
    while at < FILE_BYTES {
        file.write_all_at(buffer.slice(1 << 20), at)?;
        at += 1 << 20;
    }
    file.sync_all()?;
    Ok(file)
}

/// Reads anywhere, or writes in turn and syncs each time, until the time is over.
///
/// # Errors
/// The first that the file gives.
pub(crate) fn run(args: &Args, file: &File, index: usize, until: Instant) -> io::Result<Seen> {
    let mut buffer = Aligned::new(args.size);
    let places = (FILE_BYTES / args.size as u64).max(1);
    let mut seen = Seen::default();
    let mut random = (index as u64 + 1) * 0x2545_f491;
    for n in 0u64.. {
        let begun = Instant::now();
        if begun >= until {
            break;
        }
        random ^= random << 13;
        random ^= random >> 7;
        random ^= random << 17;
        if args.operation == Operation::DiskWrite {
            file.write_all_at(buffer.slice(args.size), n % places * args.size as u64)?;
            file.sync_data()?;
        } else {
            let at = (random >> 11) % places * args.size as u64;
            file.read_exact_at(buffer.slice(args.size), at)?;
        }
        seen.took.push(begun.elapsed());
        seen.bytes += args.size as u64;
    }
    Ok(seen)
}
