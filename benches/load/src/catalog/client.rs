//! One client: a thread with a connection and tables of its own, or one that it has with others.

use super::api::{CatalogApi, tables};
use super::args::{Args, Operation};
use super::table::{Table, create, property};
use crate::client::{Seen, draw, seed};
use crate::sign::seconds_since_1970;
use std::sync::Barrier;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// After so many refusals of one commit something else is wrong than that others were faster.
const CONFLICTS_MAX: u64 = 10_000;

/// What all clients share.
pub(super) struct Shared<'a> {
    pub(super) args: &'a Args,
    pub(super) token: &'a str,
    /// Tables that were made, or are being made.
    pub(super) next: AtomicU64,
    /// Where all wait for each other, and for the clock, once they are prepared.
    pub(super) start: Barrier,
}

/// What a client saw.
#[derive(Default)]
pub(super) struct Done {
    pub(super) seen: Seen,
    /// Commits that were refused because others came first, and were made again.
    pub(super) conflicts: u64,
}

pub(super) fn run(shared: &Shared<'_>, index: usize) -> Done {
    let mut client = Client::new(shared, index);
    let prepared = client.prepare();
    client.conflicts = 0;
    shared.start.wait();
    let mut seen = Seen::default();
    // Whatever goes wrong here goes wrong again: one fault says it.
    if let Err(fault) = prepared.and_then(|()| client.work(&mut seen)) {
        seen.n_faults = 1;
        seen.told.push(fault);
    }
    Done { seen, conflicts: client.conflicts }
}

struct Client<'a> {
    shared: &'a Shared<'a>,
    args: &'a Args,
    index: usize,
    api: CatalogApi,
    /// The path of all tables.
    path: String,
    tables: Vec<Table>,
    random: u64,
    conflicts: u64,
}

impl<'a> Client<'a> {
    fn new(shared: &'a Shared<'a>, index: usize) -> Self {
        let args = shared.args;
        let n = index as u64;
        let n_clients = args.clients as u64;
        let own: Vec<u64> = match args.operation {
            Operation::Create => Vec::new(),
            _ if args.tables < n_clients => vec![n % args.tables],
            _ => (n..args.tables).step_by(args.clients).collect(),
        };
        Self {
            shared,
            args,
            index,
            api: CatalogApi::new(args, shared.token, index),
            path: tables(args),
            tables: own.iter().map(|n| Table::new(args.first + n)).collect(),
            random: seed(index),
            conflicts: 0,
        }
    }

    /// What must be so before the clock runs: who commits knows the table, which has its snapshots, and
    /// who asks for what is new has what is old.
    fn prepare(&mut self) -> Result<(), String> {
        let commits = self.args.operation == Operation::Append;
        if !commits && !self.args.known {
            return Ok(());
        }
        for at in 0..self.tables.len() {
            self.refresh(at)?;
            let missing = self.args.snapshots - self.tables[at].last;
            // Of those who share a table one is enough.
            if commits && missing > 0 && (self.index as u64) < self.args.tables {
                self.append(at, missing)?;
            }
        }
        Ok(())
    }

    fn work(&mut self, seen: &mut Seen) -> Result<(), String> {
        let begun = Instant::now();
        let until = begun + self.args.time;
        for turn in 0.. {
            let due = self.due(begun, turn);
            // Making tables ends by their number.
            if due >= until && self.args.operation != Operation::Create {
                break;
            }
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
            if !self.once(turn)? {
                break;
            }
            seen.took.push(due.elapsed());
            seen.bytes += self.api.said.len() as u64;
        }
        Ok(())
    }

    /// When a request is to be sent. One that is sent late, because the one before took long, has
    /// waited since then, as it would have at a client that has no turns.
    fn due(&self, begun: Instant, turn: u64) -> Instant {
        if self.args.rate <= 0.0 {
            return Instant::now();
        }
        let n_clients = self.args.clients as f64;
        let turns = turn as f64 + self.index as f64 / n_clients;
        begun + Duration::from_secs_f64(turns * n_clients / self.args.rate)
    }

    /// One operation; `false` when there is nothing left to do.
    fn once(&mut self, turn: u64) -> Result<bool, String> {
        // Writers take their tables in turn, readers any.
        let number = match self.args.operation {
            Operation::Load => draw(&mut self.random),
            _ => turn,
        };
        let n_own = self.tables.len().max(1) as u64;
        let at = usize::try_from(number % n_own).unwrap_or(0);
        match self.args.operation {
            Operation::Create => {
                let n = self.shared.next.fetch_add(1, Ordering::Relaxed);
                if n >= self.args.tables {
                    return Ok(false);
                }
                let body = create(self.args.first + n);
                self.api.need("POST", &self.path, &body, &[200])?;
            }
            Operation::Append => self.append(at, 1)?,
            Operation::Property => {
                let path = self.path_of(at);
                let body = property(self.index, turn);
                self.api.need("POST", &path, &body, &[200])?;
            }
            _ => self.load(at)?,
        }
        Ok(true)
    }

    fn path_of(&self, at: usize) -> String {
        format!("{}/{}", self.path, self.tables[at].name)
    }

    /// Commits new snapshots, again and again until nobody else comes first.
    fn append(&mut self, at: usize, n_new: i64) -> Result<(), String> {
        let path = self.path_of(at);
        for _ in 0..CONFLICTS_MAX {
            let kept = self.args.snapshots;
            let now_ms = 1_000 * seconds_since_1970();
            let body = self.tables[at].append(n_new, kept, now_ms);
            match self.api.ask("POST", &path, "", &body)? {
                200 => {
                    self.tables[at].last += n_new;
                    return Ok(());
                }
                409 => {
                    self.conflicts += 1;
                    self.refresh(at)?;
                }
                status => return Err(self.api.complaint(&format!("POST {path}"), status)),
            }
        }
        Err(self.api.complaint("a commit that others always preceded", 409))
    }

    fn refresh(&mut self, at: usize) -> Result<(), String> {
        let path = self.path_of(at);
        self.api.need("GET", &path, "", &[200])?;
        let table = &mut self.tables[at];
        self.api.tag().clone_into(&mut table.tag);
        table.refresh(&self.api.said)
    }

    fn load(&mut self, at: usize) -> Result<(), String> {
        let path = self.path_of(at);
        let (condition, wanted) = if self.args.known {
            (format!("if-none-match: {}\r\n", self.tables[at].tag), 304)
        } else {
            (String::new(), 200)
        };
        let status = self.api.ask("GET", &path, &condition, "")?;
        if status == wanted {
            Ok(())
        } else {
            Err(self.api.complaint(&format!("GET {path}"), status))
        }
    }
}
