//! Decides who is served next. It has no locks, clocks or tasks.

use crate::Party;
use std::collections::{BTreeMap, HashMap};

/// A party that holds something may use the reserve while it leaves this many times its holdings free. So each further greedy
/// party gets a third of what the earlier ones left.
const RESERVE_LEFT_PER_HELD: usize = 2;

/// Units that were given to a party.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Grant {
    pub(crate) units: usize,
    /// Those of the units that were given while a party with a better rank waited.
    pub(crate) overtaking: usize,
}

/// The place of a party in the queue: who holds least is first, and among equals who was served longest ago.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    held: usize,
    turn: u64,
}

struct Account<W> {
    rank: Rank,
    /// The units and the waiter of each request, in the order of arrival.
    requests: BTreeMap<u64, (usize, W)>,
}

pub(crate) struct Schedule<W> {
    capacity: usize,
    reserve: usize,
    in_use: usize,
    /// The sum of [`Grant::overtaking`]. It stays within the reserve, so that small requests can't starve a large one.
    overtaking: usize,
    /// The parties that hold or wait.
    accounts: HashMap<Party, Account<W>>,
    /// The parties that wait.
    line: BTreeMap<Rank, Party>,
    /// Numbers requests and turns.
    clock: u64,
}

impl<W> Schedule<W> {
    pub(crate) fn new(capacity: usize, reserve: usize) -> Self {
        Self {
            capacity,
            reserve,
            in_use: 0,
            overtaking: 0,
            accounts: HashMap::new(),
            line: BTreeMap::new(),
            clock: 0,
        }
    }

    pub(crate) fn in_use(&self) -> usize {
        self.in_use
    }

    pub(crate) fn held(&self, party: &Party) -> usize {
        self.accounts.get(party).map_or(0, |account| account.rank.held)
    }

    pub(crate) fn n_waiting(&self, party: &Party) -> usize {
        self.accounts.get(party).map_or(0, |account| account.requests.len())
    }

    pub(crate) fn is_another_waiting(&self, party: &Party) -> bool {
        self.line.values().any(|waiting| waiting != party)
    }

    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.accounts.is_empty() && self.line.is_empty() && self.in_use + self.overtaking == 0
    }

    /// Serves a request if it would not have to wait.
    pub(crate) fn take(&mut self, party: &Party, units: usize) -> Option<Grant> {
        if units == 0 {
            return Some(Grant::default());
        }
        if self.n_waiting(party) > 0 {
            return None;
        }
        let held = self.held(party);
        let overtakes = self.line.first_key_value().is_some_and(|(first, _)| first.held <= held);
        self.fits(held, units, overtakes).then(|| self.grant(party, units, overtakes))
    }

    /// Queues a request that [`Self::take`] refused, and returns its number.
    pub(crate) fn push(&mut self, party: &Party, units: usize, waiter: W) -> u64 {
        let number = self.tick();
        self.update(party, |account| {
            if account.requests.is_empty() {
                account.rank.turn = number;
            }
            account.requests.insert(number, (units, waiter));
        });
        number
    }

    /// Removes a request, unless it was served.
    pub(crate) fn cancel(&mut self, party: &Party, number: u64) -> Option<W> {
        self.update(party, |account| account.requests.remove(&number)).map(|(_, waiter)| waiter)
    }

    pub(crate) fn release(&mut self, party: &Party, grant: Grant) {
        self.in_use -= grant.units;
        self.overtaking -= grant.overtaking;
        self.update(party, |account| account.rank.held -= grant.units);
    }

    /// Serves the next request that fits. Call it until it returns `None` after each release and cancellation.
    pub(crate) fn serve(&mut self) -> Option<(Party, Grant, W)> {
        if self.in_use == self.capacity.saturating_add(self.reserve) {
            return None;
        }
        let (party, overtakes) = self.line.iter().enumerate().find_map(|(i, (rank, party))| {
            let (_, (units, _)) = self.accounts.get(party)?.requests.first_key_value()?;
            self.fits(rank.held, *units, i > 0).then(|| (party.clone(), i > 0))
        })?;
        let (_, (units, waiter)) = self.update(&party, |account| account.requests.pop_first())?;
        let grant = self.grant(&party, units, overtakes);
        Some((party, grant, waiter))
    }

    fn fits(&self, held: usize, units: usize, overtakes: bool) -> bool {
        let free = self.capacity.saturating_add(self.reserve) - self.in_use;
        let Some(left) = free.checked_sub(units) else {
            return false;
        };
        if held + units > self.capacity {
            return false;
        }
        let is_below_share = held == 0 || held + units <= left / RESERVE_LEFT_PER_HELD;
        if overtakes {
            is_below_share && self.overtaking + units <= self.reserve
        } else {
            is_below_share || left >= self.reserve
        }
    }

    fn grant(&mut self, party: &Party, units: usize, overtakes: bool) -> Grant {
        let grant = Grant { units, overtaking: if overtakes { units } else { 0 } };
        self.in_use += units;
        self.overtaking += grant.overtaking;
        let turn = self.tick();
        self.update(party, |account| account.rank = Rank { held: account.rank.held + units, turn });
        grant
    }

    fn tick(&mut self) -> u64 {
        self.clock += 1;
        self.clock
    }

    /// Changes a party's account and moves the party to its new place in the line.
    fn update<T>(&mut self, party: &Party, change: impl FnOnce(&mut Account<W>) -> T) -> T {
        let account = self.accounts.entry(party.clone()).or_insert_with(|| Account {
            rank: Rank { held: 0, turn: 0 },
            requests: BTreeMap::new(),
        });
        if !account.requests.is_empty() {
            self.line.remove(&account.rank);
        }
        let result = change(account);
        if !account.requests.is_empty() {
            self.line.insert(account.rank, party.clone());
        } else if account.rank.held == 0 {
            self.accounts.remove(party);
        }
        result
    }
}
