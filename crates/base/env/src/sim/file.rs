use super::SECTOR;
use super::pages::Pages;
use crate::ALIGN;
use rand::RngExt;
use rand::rngs::StdRng;
use std::collections::BTreeSet;

/// One file: what the program sees, what a power cut would leave for sure, and what lies between.
#[derive(Clone, Default)]
pub(super) struct File {
    pub(super) len: u64,
    /// As read by a running program.
    pub(super) now: Pages,
    /// As found after a power cut that takes everything it may.
    pub(super) safe: Pages,
    /// Not yet durable, oldest first.
    pub(super) pending: Vec<Pending>,
    /// Pages given back by a punch, as page numbers.
    holes: BTreeSet<u64>,
    next_change: u64,
}

#[derive(Clone)]
pub(super) struct Pending {
    id: u64,
    change: Change,
    /// Its future has resolved: the next sync covers it.
    completed: bool,
}

#[derive(Clone)]
pub(super) enum Change {
    Write { offset: u64, bytes: Vec<u8> },
    Punch { offset: u64, len: u64 },
}

impl Change {
    fn apply(&self, pages: &mut Pages) {
        match self {
            Self::Write { offset, bytes } => pages.write(*offset, bytes),
            Self::Punch { offset, len } => pages.clear(*offset, *len),
        }
    }

    /// Applies each sector of a write by the throw of a coin; a punch whole or not at all.
    pub(super) fn apply_some_sectors(&self, pages: &mut Pages, rng: &mut StdRng) {
        match self {
            Self::Write { offset, bytes } => {
                for (n, sector) in bytes.chunks(SECTOR).enumerate() {
                    if rng.random_bool(0.5) {
                        pages.write(offset + (n * SECTOR) as u64, sector);
                    }
                }
            }
            Self::Punch { .. } if rng.random_bool(0.5) => self.apply(pages),
            Self::Punch { .. } => {}
        }
    }
}

impl Pending {
    pub(super) fn apply_whole(&self, pages: &mut Pages) {
        self.change.apply(pages);
    }

    pub(super) fn apply_some_sectors(&self, pages: &mut Pages, rng: &mut StdRng) {
        self.change.apply_some_sectors(pages, rng);
    }
}

impl File {
    pub(super) fn new(len: u64) -> Self {
        Self { len, ..Self::default() }
    }

    pub(super) fn allocated(&self) -> u64 {
        self.len.saturating_sub(self.holes.len() as u64 * ALIGN as u64)
    }

    /// Bytes a write there would take again, because they were punched.
    pub(super) fn missing(&self, offset: u64, len: u64) -> u64 {
        self.holes.range(page_range(offset, len)).count() as u64 * ALIGN as u64
    }

    /// Starts a change: seen at once, durable later. Returns its id.
    pub(super) fn start(&mut self, change: Change) -> u64 {
        match &change {
            Change::Write { offset, bytes } => {
                for page in page_range(*offset, bytes.len() as u64) {
                    self.holes.remove(&page);
                }
            }
            Change::Punch { offset, len } => self.holes.extend(page_range(*offset, *len)),
        }
        change.apply(&mut self.now);
        self.push(change)
    }

    /// A write or punch that failed: some of its sectors got through, nobody knows which. It is
    /// over: what got through can't land on top of a later write.
    pub(super) fn start_torn(&mut self, change: Change, rng: &mut StdRng) {
        let through: Vec<Change> = match change {
            Change::Write { offset, bytes } => bytes
                .chunks(SECTOR)
                .enumerate()
                .filter(|_| rng.random_bool(0.5))
                .map(|(n, sector)| Change::Write {
                    offset: offset + (n * SECTOR) as u64,
                    bytes: sector.to_vec(),
                })
                .collect(),
            punch @ Change::Punch { .. } => vec![punch],
        };
        for change in through {
            let id = self.start(change);
            self.complete(id);
        }
    }

    fn push(&mut self, change: Change) -> u64 {
        let id = self.next_change;
        self.next_change += 1;
        self.pending.push(Pending { id, change, completed: false });
        id
    }

    pub(super) fn complete(&mut self, id: u64) {
        if let Some(p) = self.pending.iter_mut().find(|p| p.id == id) {
            p.completed = true;
        }
    }

    /// What a sync called now makes durable.
    pub(super) fn syncable(&self) -> BTreeSet<u64> {
        let completed = self.pending.iter().filter(|p| p.completed);
        completed.map(|p| p.id).collect()
    }

    pub(super) fn make_durable(&mut self, ids: &BTreeSet<u64>) {
        for p in self.pending.iter().filter(|p| ids.contains(&p.id)) {
            p.apply_whole(&mut self.safe);
        }
        self.pending.retain(|p| !ids.contains(&p.id));
    }

    /// A failed sync: each change is durable or forgotten, and no later sync will tell.
    pub(super) fn forget_some(&mut self, ids: &BTreeSet<u64>, rng: &mut StdRng) {
        for p in self.pending.iter().filter(|p| ids.contains(&p.id)) {
            if rng.random_bool(0.5) {
                p.apply_whole(&mut self.safe);
            }
        }
        self.pending.retain(|p| !ids.contains(&p.id));
    }
}

fn page_range(offset: u64, len: u64) -> std::ops::Range<u64> {
    offset / ALIGN as u64..(offset + len).div_ceil(ALIGN as u64)
}
