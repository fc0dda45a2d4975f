use super::disk::{Disk, Interrupted};
use super::file::File;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// Which of the changes that no sync covered are found after a power cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Survival {
    /// None: the drive's cache is gone.
    Nothing,
    /// All: the kernel wrote everything in time.
    Everything,
    /// Each operation whole or not at all, by the seed.
    Operations(u64),
    /// Each 512-byte sector of each operation, by the seed, operations in any order.
    Sectors(u64),
}

impl Survival {
    /// A way for each number, so that a test can count through them: 0 is nothing, 1 everything,
    /// then whole operations and sectors in turn.
    pub fn from_seed(seed: u64) -> Self {
        match seed {
            0 => Self::Nothing,
            1 => Self::Everything,
            n if n % 2 == 0 => Self::Operations(n),
            n => Self::Sectors(n),
        }
    }

    fn rng(self) -> StdRng {
        StdRng::seed_from_u64(match self {
            Self::Nothing => 0,
            Self::Everything => 1,
            Self::Operations(seed) | Self::Sectors(seed) => seed,
        })
    }
}

/// The disk that the next start finds.
pub(super) fn survivor(disk: &Disk, survival: Survival) -> Disk {
    let mut rng = survival.rng();
    let mut after = Disk::new(disk.capacity);
    for (name, inode) in &disk.names {
        let file = &disk.files[inode];
        after.add_file(name, surviving_file(file, survival, &mut rng));
    }
    match &disk.interrupted {
        None => {}
        Some(Interrupted::Create { name, len }) => {
            // A name may be there before its space is.
            let fits = after.space().free >= *len && !after.names.contains_key(name);
            let found = match survival {
                Survival::Nothing => None,
                Survival::Everything => Some(*len),
                _ => [None, Some(0), Some(*len)][rng.random_range(0..3)],
            };
            if let Some(len) = found.filter(|_| fits) {
                after.add_file(name, File::new(len));
            }
        }
        Some(Interrupted::Remove { name }) => {
            let is_gone = survival == Survival::Everything || rng.random_bool(0.5);
            if is_gone {
                after.names.remove(name);
            }
        }
    }
    after
}

fn surviving_file(file: &File, survival: Survival, rng: &mut StdRng) -> File {
    let mut after = file.clone();
    let mut pending = std::mem::take(&mut after.pending);
    match survival {
        Survival::Nothing => {}
        Survival::Everything => {
            for change in &pending {
                change.apply_whole(&mut after.safe);
            }
        }
        Survival::Operations(_) => {
            pending.retain(|_| rng.random_bool(0.5));
            for change in &pending {
                change.apply_whole(&mut after.safe);
            }
        }
        Survival::Sectors(_) => {
            // Fisher-Yates: overlapping changes may land in any order.
            for i in (1..pending.len()).rev() {
                pending.swap(i, rng.random_range(0..=i));
            }
            for change in &pending {
                change.apply_some_sectors(&mut after.safe, rng);
            }
        }
    }
    after.now = after.safe.clone();
    after
}
