use super::faults::Faults;
use super::file::{Change, File};
use crate::{ALIGN, MAX_NAME_BYTES, Space};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io::{Error, ErrorKind, Result};

/// Everything a simulated drive is, behind one lock.
pub(super) struct Disk {
    pub(super) capacity: u64,
    pub(super) names: BTreeMap<String, u64>,
    pub(super) files: BTreeMap<u64, File>,
    handles: HashMap<u64, u64>,
    next_number: u64,
    pub(super) ops: u64,
    pub(super) syncs: u64,
    pub(super) faults: Faults,
    pub(super) off: bool,
    /// A create or remove during which the power went.
    pub(super) interrupted: Option<Interrupted>,
    pub(super) rng: StdRng,
    /// Operations finish after up to this many turns of other tasks.
    pub(super) max_delay: u32,
}

#[derive(Clone)]
pub(super) enum Interrupted {
    Create { name: String, len: u64 },
    Remove { name: String },
}

/// A change under way.
#[derive(Clone, Copy)]
pub(super) struct Started {
    inode: u64,
    id: u64,
}

/// What became of a changing operation at its start.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Admission {
    Run,
    Fail,
}

impl Disk {
    pub(super) fn new(capacity: u64) -> Self {
        Self {
            capacity,
            names: BTreeMap::new(),
            files: BTreeMap::new(),
            handles: HashMap::new(),
            next_number: 1,
            ops: 0,
            syncs: 0,
            faults: Faults::default(),
            off: false,
            interrupted: None,
            rng: StdRng::seed_from_u64(0),
            max_delay: 0,
        }
    }

    pub(super) fn add_file(&mut self, name: &str, file: File) {
        let inode = self.number();
        self.files.insert(inode, file);
        self.names.insert(name.to_owned(), inode);
    }

    fn number(&mut self) -> u64 {
        self.next_number += 1;
        self.next_number
    }

    pub(super) fn delay(&mut self) -> u32 {
        match self.max_delay {
            0 => 0,
            most => self.rng.random_range(0..=most),
        }
    }

    /// Counts a changing operation and says whether it runs.
    fn admit(&mut self) -> Result<Admission> {
        self.check_power()?;
        if self.faults.cut_at == Some(self.ops) {
            self.off = true;
            return Err(power_is_off());
        }
        let fails = self.faults.fail_ops.contains(&self.ops);
        self.ops += 1;
        Ok(if fails { Admission::Fail } else { Admission::Run })
    }

    pub(super) fn check_power(&self) -> Result<()> {
        if self.off { Err(power_is_off()) } else { Ok(()) }
    }

    fn used(&self) -> u64 {
        self.files.values().map(File::allocated).sum()
    }

    pub(super) fn space(&self) -> Space {
        Space { total: self.capacity, free: self.capacity.saturating_sub(self.used()) }
    }

    pub(super) fn create(&mut self, name: &str, len: u64) -> Result<u64> {
        match self.admit() {
            Ok(Admission::Run) => {}
            Ok(Admission::Fail) => return Err(io_error()),
            Err(e) => {
                let name = name.to_owned();
                self.interrupted.get_or_insert(Interrupted::Create { name, len });
                return Err(e);
            }
        }
        check_name(name)?;
        if !len.is_multiple_of(ALIGN as u64) {
            return Err(ErrorKind::InvalidInput.into());
        }
        if self.names.contains_key(name) {
            return Err(ErrorKind::AlreadyExists.into());
        }
        if self.used().saturating_add(len) > self.capacity {
            return Err(ErrorKind::StorageFull.into());
        }
        self.add_file(name, File::new(len));
        self.open(name).map(|(handle, _)| handle)
    }

    pub(super) fn remove(&mut self, name: &str) -> Result<()> {
        match self.admit() {
            Ok(Admission::Run) => {}
            Ok(Admission::Fail) => return Err(io_error()),
            Err(e) => {
                let name = name.to_owned();
                self.interrupted.get_or_insert(Interrupted::Remove { name });
                return Err(e);
            }
        }
        check_name(name)?;
        if self.names.remove(name).is_none() {
            return Err(ErrorKind::NotFound.into());
        }
        self.drop_unreachable();
        Ok(())
    }

    pub(super) fn open(&mut self, name: &str) -> Result<(u64, u64)> {
        self.check_power()?;
        check_name(name)?;
        let inode = *self.names.get(name).ok_or(ErrorKind::NotFound)?;
        let handle = self.number();
        self.handles.insert(handle, inode);
        Ok((handle, self.files[&inode].len))
    }

    pub(super) fn close(&mut self, handle: u64) -> Result<()> {
        self.check_power()?;
        self.handles.remove(&handle).ok_or_else(closed)?;
        self.drop_unreachable();
        Ok(())
    }

    fn drop_unreachable(&mut self) {
        let names = &self.names;
        let handles = &self.handles;
        let reachable: BTreeSet<u64> = names.values().chain(handles.values()).copied().collect();
        self.files.retain(|inode, _| reachable.contains(inode));
    }

    fn file(&mut self, handle: u64) -> Result<&mut File> {
        let inode = self.handles.get(&handle).ok_or_else(closed)?;
        self.files.get_mut(inode).ok_or_else(closed)
    }

    /// Starts a write or punch; what it returns is to be given to [`Disk::complete`].
    pub(super) fn change(&mut self, handle: u64, change: Change) -> Result<Started> {
        let (offset, len) = match &change {
            Change::Write { offset, bytes } => (*offset, bytes.len() as u64),
            Change::Punch { offset, len } => (*offset, *len),
        };
        let inode = *self.handles.get(&handle).ok_or_else(closed)?;
        check_aligned(offset, len)?;
        let admission = self.admit()?;
        let capacity = self.capacity;
        let used = self.used();
        let mut rng = StdRng::seed_from_u64(self.rng.random());
        let punch = matches!(change, Change::Punch { .. });
        if punch && self.faults.no_punch {
            return Err(ErrorKind::Unsupported.into());
        }
        let file = self.file(handle)?;
        if offset.checked_add(len).is_none_or(|end| end > file.len) {
            return Err(ErrorKind::InvalidInput.into());
        }
        if admission == Admission::Fail {
            file.start_torn(change, &mut rng);
            return Err(io_error());
        }
        if !punch && used + file.missing(offset, len) > capacity {
            return Err(ErrorKind::StorageFull.into());
        }
        let id = file.start(change);
        Ok(Started { inode, id })
    }

    /// The operation is done. A file closed or removed meanwhile makes no difference.
    pub(super) fn complete(&mut self, started: Started) -> Result<()> {
        self.check_power()?;
        if let Some(file) = self.files.get_mut(&started.inode) {
            file.complete(started.id);
        }
        Ok(())
    }

    pub(super) fn read(&mut self, handle: u64, offset: u64, out: &mut [u8]) -> Result<()> {
        self.check_power()?;
        let inode = *self.handles.get(&handle).ok_or_else(closed)?;
        check_aligned(offset, out.len() as u64)?;
        let range = offset..offset.saturating_add(out.len() as u64);
        let names = self.names.iter().filter(|(_, i)| **i == inode);
        if names.into_iter().any(|(name, _)| self.faults.is_bad(name, &range)) {
            return Err(io_error());
        }
        let file = self.file(handle)?;
        if range.end > file.len {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        file.now.read(offset, out);
        Ok(())
    }

    /// Starts a sync: returns the file's number and what will be durable, or the failure.
    pub(super) fn start_sync(&mut self, handle: u64) -> Result<(u64, BTreeSet<u64>)> {
        let inode = *self.handles.get(&handle).ok_or_else(closed)?;
        let admission = self.admit()?;
        let nth = self.syncs;
        self.syncs += 1;
        let fails = admission == Admission::Fail || self.faults.fail_syncs.contains(&nth);
        let mut rng = StdRng::seed_from_u64(self.rng.random());
        let lying = self.faults.lying_sync;
        let file = self.file(handle)?;
        let covered = file.syncable();
        if fails {
            file.forget_some(&covered, &mut rng);
            return Err(io_error());
        }
        Ok(if lying { (inode, BTreeSet::new()) } else { (inode, covered) })
    }

    pub(super) fn finish_sync(&mut self, inode: u64, covered: &BTreeSet<u64>) -> Result<()> {
        self.check_power()?;
        if let Some(file) = self.files.get_mut(&inode) {
            file.make_durable(covered);
        }
        Ok(())
    }

    pub(super) fn named(&mut self, name: &str) -> &mut File {
        let inode = self.names.get(name).expect("a file of that name");
        self.files.get_mut(inode).expect("named files exist")
    }
}

fn check_name(name: &str) -> Result<()> {
    let fits = (1..=MAX_NAME_BYTES).contains(&name.len());
    if fits && !name.starts_with('.') && !name.contains(['/', '\0']) {
        Ok(())
    } else {
        Err(ErrorKind::InvalidInput.into())
    }
}

fn check_aligned(offset: u64, len: u64) -> Result<()> {
    if offset.is_multiple_of(ALIGN as u64) && len.is_multiple_of(ALIGN as u64) {
        Ok(())
    } else {
        Err(ErrorKind::InvalidInput.into())
    }
}

fn power_is_off() -> Error {
    Error::other("the power is off")
}

fn io_error() -> Error {
    // EIO by its number on Linux, as a kernel would say it.
    Error::from_raw_os_error(5)
}

fn closed() -> Error {
    Error::new(ErrorKind::InvalidInput, "no open file has this id")
}
