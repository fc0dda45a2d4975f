//! A mirrored store whose copies are RocksDB databases in directories.

use crate::space::{check_room_for_store, fits_twice};
use crate::{Home, Occupancy, read_small_file, swap_file};
use crate::{RocksKv, RocksOptions};
use lakeport_kv::{
    CopyLocation, Look, MIRROR, MirrorOptions, MirrorReport, MirroredKv, WitnessLocation,
};
use lakeport_kv::{Error, Family, Kv};
use parking_lot::Mutex;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const WITNESS_FILE: &str = "witness.lp";

/// Options of [`open_mirror`].
#[derive(Clone, Default)]
pub struct RocksMirrorOptions {
    /// How the copies are kept equal.
    pub mirror: MirrorOptions,
    /// Directories on other drives of the node that only keep a witness file: each makes it less
    /// likely that an old copy passes for a current one.
    pub witness_dirs: Vec<PathBuf>,
    /// How each copy is opened; `create_if_missing` is ignored.
    pub rocks: RocksOptions,
}

/// Opens the store whose copies are in these directories, one per drive. A missing directory is an
/// absent drive and is not created.
pub fn open_mirror(
    copies: Vec<PathBuf>,
    families: &[Family],
    options: RocksMirrorOptions,
) -> Result<(MirroredKv, MirrorReport), Error> {
    let location = |dir| RocksKv::copy_location(dir, families, options.rocks.clone());
    let locations = copies.into_iter().map(location).collect();
    let witnesses = options.witness_dirs.into_iter().map(RocksKv::witness_location).collect();
    MirroredKv::open_locations(locations, witnesses, families, options.mirror)
}

impl RocksKv {
    /// Wraps a directory as a copy's location, for [`MirroredKv::set_location`]. Does no I/O.
    pub fn copy_location(
        dir: PathBuf,
        families: &[Family],
        options: RocksOptions,
    ) -> Arc<dyn CopyLocation> {
        let stored = families.iter().copied().chain([MIRROR]).collect();
        Arc::new(RocksLocation::new(dir, stored, options))
    }

    /// Wraps a directory as a witness file's location, for [`MirroredKv::add_witness`].
    pub fn witness_location(dir: PathBuf) -> Arc<dyn WitnessLocation> {
        Arc::new(WitnessDir::new(dir))
    }

    /// Deletes the copy in a directory, and then its witness file. Other files stay. Fails with
    /// [`Error::InUse`] while the copy is open.
    pub fn clear_copy(dir: &Path) -> Result<(), Error> {
        Home::clear(dir)?;
        match std::fs::remove_file(dir.join(WITNESS_FILE)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed_in(dir, &error)),
            _ => Ok(()),
        }
    }
}

fn failed_in(dir: &Path, error: &io::Error) -> Error {
    Error::Open { store: dir.display().to_string(), reason: error.to_string() }
}

/// A directory, on a drive that may come and go, for a copy in RocksDB. The directory itself is
/// never made here: on an unmounted drive it is missing, and must not be made on the drive below.
struct RocksLocation {
    witness: WitnessDir,
    families: Vec<Family>,
    options: RocksOptions,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    home: Option<Arc<Home>>,
    built: Option<RocksKv>,
}

/// A directory with nothing of the mirror but the witness file.
struct WitnessDir {
    dir: PathBuf,
}

impl WitnessDir {
    fn new(dir: PathBuf) -> Self {
        Self { dir }
    }
}

impl RocksLocation {
    fn new(dir: PathBuf, families: Vec<Family>, options: RocksOptions) -> Self {
        Self {
            witness: WitnessDir::new(dir),
            families,
            options: RocksOptions { reclaims_space: true, ..options },
            state: Mutex::new(State::default()),
        }
    }

    /// Returns the directory as held, taking hold again when another drive stands in its place.
    fn home(&self, state: &mut State) -> Result<Arc<Home>, Error> {
        if let Some(home) = state.home.as_ref().filter(|home| home.is_in_place()) {
            return Ok(home.clone());
        }
        *state = State::default();
        let home = Arc::new(Home::open(&self.witness.dir)?);
        state.home = Some(home.clone());
        Ok(home)
    }
}

impl RocksLocation {
    fn look_into(&self, home: &Arc<Home>) -> Result<Look, Error> {
        if home.occupancy() == Occupancy::Blank {
            return Ok(Look::Blank);
        }
        // Opening would add the mirror's families to it.
        if !RocksKv::holds(home, MIRROR, &self.options)? {
            let reason = "not a metadata copy".into();
            return Ok(Look::Foreign { reason });
        }
        let kv = RocksKv::open_active(home, &self.families, &self.options)?;
        Ok(Look::Store(Arc::new(kv)))
    }
}

impl WitnessLocation for WitnessDir {
    fn name(&self) -> String {
        self.dir.display().to_string()
    }

    fn read_witness(&self) -> Result<Option<Vec<u8>>, Error> {
        read_small_file(&self.dir, WITNESS_FILE)
    }

    fn write_witness(&self, content: &[u8]) -> Result<(), Error> {
        swap_file(&self.dir, WITNESS_FILE, content)
            .map_err(|error| Error::Open { store: self.name(), reason: error.to_string() })
    }
}

impl WitnessLocation for RocksLocation {
    fn name(&self) -> String {
        self.witness.name()
    }

    fn read_witness(&self) -> Result<Option<Vec<u8>>, Error> {
        self.witness.read_witness()
    }

    fn write_witness(&self, content: &[u8]) -> Result<(), Error> {
        self.witness.write_witness(content)
    }
}

impl CopyLocation for RocksLocation {
    fn look(&self) -> Look {
        if !self.witness.dir.is_dir() {
            let reason = "no such directory".into();
            return Look::Absent { reason };
        }
        let mut state = self.state.lock();
        let looked = self.home(&mut state).and_then(|home| self.look_into(&home));
        match looked {
            Ok(look) => look,
            Err(Error::InUse { store }) => Look::Busy { reason: store },
            Err(error) => Look::Damaged { reason: error.to_string() },
        }
    }

    fn is_in_place(&self) -> bool {
        let state = self.state.lock();
        state.home.as_ref().is_none_or(|home| home.is_in_place())
    }

    fn build(&self) -> Result<Arc<dyn Kv>, Error> {
        let mut state = self.state.lock();
        state.built = None;
        let dir = &self.witness.dir;
        if !fits_twice(dir, &self.options) {
            // The stale copy, or a failed attempt, must not take the space that the new one needs.
            *state = State::default();
            Home::clear(dir)?;
            check_room_for_store(dir, &self.options)?;
        }
        let home = match self.home(&mut state) {
            Err(Error::Corrupt { .. }) => {
                Home::clear(&self.witness.dir)?;
                self.home(&mut state)?
            }
            home => home?,
        };
        let kv = RocksKv::build(&home, &self.families, &self.options)?;
        state.built = Some(kv.clone());
        Ok(Arc::new(kv))
    }

    fn activate(&self) -> Result<(), Error> {
        let mut state = self.state.lock();
        let home = self.home(&mut state)?;
        let built = state.built.take().ok_or_else(|| Error::Open {
            store: self.name(),
            reason: "no store is being built".into(),
        })?;
        home.activate()?;
        built.seal()
    }

    fn discard(&self) -> Result<(), Error> {
        let mut state = self.state.lock();
        *state = State::default();
        let dir = &self.witness.dir;
        RocksKv::clear_copy(dir)?;
        std::fs::remove_dir_all(dir).map_err(|error| failed_in(dir, &error))
    }
}
