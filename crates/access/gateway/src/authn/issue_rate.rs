//! How often one client may ask for temporary credentials, and bring tokens of identity providers that are
//! refused.
//!
//! Each address has an allowance that fills with time. It is counted by address and never by access
//! key, so that nobody can lock out the holder of a key by guessing at its secret.

use lakeport_env::Clock;
use parking_lot::Mutex;
use quick_cache::sync::Cache;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

/// Most requests at once of one address: many clients may come from behind one, and all begin together.
const BURST: f64 = 200.0;
/// Requests per second that an address gets back. A client asks once an hour, so this is enough for
/// 72,000 of them on each node.
const PER_SECOND: f64 = 20.0;
/// What a refused secret costs, in requests: two guesses a second are left to who has only those.
const REFUSED: f64 = 10.0;
/// Addresses remembered. One that is forgotten begins again.
const ADDRESSES: usize = 10_000;

/// An allowance, when it was last looked at.
#[derive(Clone, Copy)]
struct Allowance {
    requests: f64,
    at: Duration,
}

pub struct IssueRate {
    clock: Arc<dyn Clock>,
    addresses: Cache<IpAddr, Arc<Mutex<Allowance>>>,
}

impl IssueRate {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, addresses: Cache::new(ADDRESSES) }
    }

    /// Takes one request from the allowance of an address. If it is used up, the error is the time
    /// to wait for the next, in whole seconds.
    pub fn take(&self, address: IpAddr) -> Result<(), Duration> {
        let taken = until_filled(self.spend(address, 1.0));
        if taken.is_err() {
            // Not taken after all: who keeps asking does not wait longer for it.
            self.spend(address, -1.0);
        }
        taken
    }

    /// Gives a request back: whoever made it has proven who they are.
    pub(crate) fn proven(&self, address: IpAddr) {
        self.spend(address, -1.0);
    }

    /// Notes that a secret was refused.
    pub fn refused(&self, address: IpAddr) {
        self.spend(address, REFUSED);
    }

    /// Whether a refused token of an address is worth another look, which takes nothing from who brings good ones.
    pub(crate) fn check_token(&self, address: IpAddr) -> Result<(), Duration> {
        until_filled(self.spend(address, 0.0))
    }

    /// Notes that a token was refused. Nobody guesses signatures, so it costs no more than the work that it
    /// made; it may be a good one, signed with a key that is not known here yet.
    pub(crate) fn refused_token(&self, address: IpAddr) {
        self.spend(address, 1.0);
    }

    fn spend(&self, address: IpAddr, requests: f64) -> f64 {
        let at = self.clock.monotonic();
        let fresh = Allowance { requests: BURST, at };
        let address = network(address);
        let allowance = self.addresses.get(&address).unwrap_or_else(|| {
            let allowance = Arc::new(Mutex::new(fresh));
            self.addresses.insert(address, Arc::clone(&allowance));
            allowance
        });
        let mut allowance = allowance.lock();
        let since = at.saturating_sub(allowance.at).as_secs_f64();
        let filled = (allowance.requests + since * PER_SECOND).min(BURST);
        // What was spent beyond it ends: an address is never shut out for longer than it takes to fill.
        let left = (filled - requests).clamp(-BURST, BURST);
        *allowance = Allowance { requests: left, at };
        left
    }
}

/// How long an allowance is overdrawn, if it is.
fn until_filled(left: f64) -> Result<(), Duration> {
    if left < 0.0 { Err(Duration::from_secs_f64((-left / PER_SECOND).ceil())) } else { Ok(()) }
}

/// Whoever has an IPv6 address has the 64 bits behind their network too.
pub(crate) fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(v6) => IpAddr::V6(Ipv6Addr::from_bits(v6.to_bits() & !u128::from(u64::MAX))),
        v4 => v4,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_env::ManualClock;
    use lakeport_types::TimestampMs;

    fn rate() -> (IssueRate, Arc<ManualClock>) {
        let clock = Arc::new(ManualClock::at(TimestampMs(0)));
        (IssueRate::new(clock.clone()), clock)
    }

    /// Requests that are let through before the first that is not, and the wait it is told.
    fn burst(rate: &IssueRate, address: &str) -> (u32, Duration) {
        let address = address.parse().unwrap();
        for n in 0.. {
            if let Err(wait) = rate.take(address) {
                return (n, wait);
            }
        }
        unreachable!("there is an end to it")
    }

    #[test]
    fn an_address_has_its_own_allowance() {
        let (rate, clock) = rate();
        let second = Duration::from_secs(1);
        assert_eq!(burst(&rate, "10.0.0.1"), (200, second));
        assert_eq!(burst(&rate, "10.0.0.1"), (0, second));
        assert_eq!(burst(&rate, "::ffff:10.0.0.1"), (0, second));
        assert_eq!(burst(&rate, "10.0.0.2"), (200, second));
        assert_eq!(burst(&rate, "2001:db8::1"), (200, second));
        assert_eq!(burst(&rate, "2001:db8::2:1"), (0, second));
        assert_eq!(burst(&rate, "2001:db8:0:1::1"), (200, second));
        clock.advance(second);
        assert_eq!(burst(&rate, "10.0.0.1"), (20, second));
        clock.advance(Duration::from_secs(3_600));
        assert_eq!(burst(&rate, "10.0.0.1"), (200, second));
    }

    #[test]
    fn guesses_are_dear_and_their_cost_has_an_end() {
        let (rate, clock) = rate();
        let guesser = "10.0.0.1".parse().unwrap();
        let mut n_guesses = 0;
        while rate.take(guesser).is_ok() {
            rate.refused(guesser);
            n_guesses += 1;
        }
        assert_eq!(n_guesses, 19);
        for _ in 0..1_000 {
            rate.refused(guesser);
        }
        clock.advance(Duration::from_secs(11));
        assert!(rate.take(guesser).is_ok());
    }

    #[test]
    fn tokens_are_free_until_too_many_were_refused() {
        let (rate, clock) = rate();
        let address = "10.0.0.1".parse().unwrap();
        for _ in 0..1_000 {
            assert!(rate.check_token(address).is_ok());
        }
        let mut n_refused = 0;
        while rate.check_token(address).is_ok() {
            rate.refused_token(address);
            n_refused += 1;
        }
        assert_eq!(n_refused, 201);
        let second = Duration::from_secs(1);
        assert_eq!(rate.check_token(address), Err(second));
        clock.advance(second);
        assert!(rate.check_token(address).is_ok());
    }
}
