//! Counts what tokens and recipients use, and decides who is admitted or delayed. It does no waiting itself.
//!
//! A global limit is shared fairly: a recipient within its equal share goes first, and the others get what is left.

use super::bucket::Bucket;
use super::policy::Policy;
use super::refusal::{Refusal, Scope};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use uuid::Uuid;

/// How long after its last request a recipient is remembered.
const PRESENT_FOR: Duration = Duration::from_secs(10);
/// How long after its last request it has a share of the global limits. A refused client retries within this time.
const ACTIVE_FOR: Duration = Duration::from_secs(2);
/// How often idle entries are removed and active recipients counted.
const SWEEP_EVERY: Duration = Duration::from_millis(250);
/// One in so many slots of the global concurrency is reserved for recipients that are within their share.
const RESERVED_PART: u64 = 4;

#[derive(Default)]
struct Meter {
    requests: Bucket,
    bytes: Bucket,
    in_flight: u64,
}

struct Token {
    meter: Meter,
    seen: Instant,
    /// File reads wait in it for a limit.
    queue: Arc<tokio::sync::Mutex<()>>,
}

struct Recipient {
    meter: Meter,
    seen: Instant,
    /// Its equal share of the global rates.
    share: Meter,
}

pub(super) struct Ledger {
    global: Meter,
    tokens: HashMap<Uuid, Token>,
    recipients: HashMap<Uuid, Recipient>,
    n_active: u64,
    swept: Instant,
}

impl Token {
    fn new(now: Instant) -> Self {
        Self { meter: Meter::default(), seen: now, queue: Arc::default() }
    }
}

impl Recipient {
    fn is_active(&self, now: Instant) -> bool {
        self.meter.in_flight > 0 || now < self.seen + ACTIVE_FOR
    }
}

impl Ledger {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            global: Meter::default(),
            tokens: HashMap::new(),
            recipients: HashMap::new(),
            n_active: 0,
            swept: now,
        }
    }

    /// Counts a request that begins, unless it exceeds a limit. A refused request costs nothing.
    pub(super) fn admit(&mut self, policy: &Policy, now: Instant) -> Result<(), Refusal> {
        let (token, recipient, global, n_active) = self.entries(policy, now);
        let mut own = [
            (Scope::Token, token, policy.token),
            (Scope::Recipient, &mut recipient.meter, policy.recipient),
        ];
        for (scope, meter, limits) in &mut own {
            if limits.concurrency > 0 && meter.in_flight >= limits.concurrency {
                return Err(Refusal::Concurrency(*scope, limits.concurrency));
            }
            let wait = meter.requests.wait(1.0, limits.requests as f64, now);
            if !wait.is_zero() {
                return Err(Refusal::Requests(*scope, limits.requests, wait));
            }
        }
        let slots = policy.global.concurrency;
        let reserved = if n_active > 1 && own[1].1.in_flight >= slots.div_ceil(n_active) {
            slots.div_ceil(RESERVED_PART)
        } else {
            0
        };
        if slots > 0 && global.in_flight + reserved >= slots {
            return Err(Refusal::Concurrency(Scope::Global, slots));
        }
        let rate = policy.global.requests as f64;
        let wait = global.requests.wait(1.0, rate, now);
        let share = &mut recipient.share.requests;
        let is_in_share = share.wait(1.0, rate / n_active as f64, now).is_zero();
        // Shares may overdraw the global rate by a second, which the others then wait for.
        if is_in_share && wait <= Duration::from_secs(1) {
            share.take(1.0);
        } else if !wait.is_zero() {
            let limit = policy.global.requests;
            return Err(Refusal::Requests(Scope::Global, limit, wait));
        }
        for meter in own.into_iter().map(|(_, meter, _)| meter).chain([global]) {
            meter.requests.take(1.0);
            meter.in_flight += 1;
        }
        Ok(())
    }

    /// Counts the end of an admitted request.
    pub(super) fn release(&mut self, policy: &Policy) {
        let token = self.tokens.get_mut(&policy.token_id);
        let recipient = self.recipients.get_mut(&policy.recipient_id);
        let meters = [
            token.map(|token| &mut token.meter),
            recipient.map(|recipient| &mut recipient.meter),
            Some(&mut self.global),
        ];
        for meter in meters.into_iter().flatten() {
            meter.in_flight = meter.in_flight.saturating_sub(1);
        }
    }

    /// Counts bytes, and returns how long to wait before they are sent.
    pub(super) fn reserve(&mut self, policy: &Policy, bytes: usize, now: Instant) -> Duration {
        let (token, recipient, global, n_active) = self.entries(policy, now);
        let cost = bytes as f64;
        let reserve = |meter: &mut Meter, rate: u64| {
            let wait = meter.bytes.wait(cost, rate as f64, now);
            meter.bytes.take(cost);
            wait
        };
        let own = reserve(token, policy.token.bytes);
        let own = own.max(reserve(&mut recipient.meter, policy.recipient.bytes));
        let of_all = reserve(global, policy.global.bytes);
        let share = &mut recipient.share.bytes;
        let of_share = share.wait(cost, policy.global.bytes as f64 / n_active as f64, now);
        if of_share <= of_all {
            share.take(cost);
        }
        own.max(of_all.min(of_share))
    }

    /// The queue of a token's file reads.
    pub(super) fn queue(&mut self, token: Uuid, now: Instant) -> Arc<tokio::sync::Mutex<()>> {
        let token = self.tokens.entry(token).or_insert_with(|| Token::new(now));
        Arc::clone(&token.queue)
    }

    /// The entries that a policy applies to, and the number of active recipients including this one.
    fn entries(
        &mut self,
        policy: &Policy,
        now: Instant,
    ) -> (&mut Meter, &mut Recipient, &mut Meter, u64) {
        if now >= self.swept + SWEEP_EVERY {
            self.sweep(now);
        }
        let known = self.recipients.get(&policy.recipient_id);
        self.n_active += u64::from(!known.is_some_and(|known| known.is_active(now)));
        let recipient = self.recipients.entry(policy.recipient_id);
        let recipient = recipient.or_insert_with(|| Recipient {
            meter: Meter::default(),
            seen: now,
            share: Meter::default(),
        });
        let token = self.tokens.entry(policy.token_id);
        let token = token.or_insert_with(|| Token::new(now));
        (token.seen, recipient.seen) = (now, now);
        let n_active = self.n_active.max(1);
        (&mut token.meter, recipient, &mut self.global, n_active)
    }

    fn sweep(&mut self, now: Instant) {
        self.swept = now;
        let is_present =
            |meter: &Meter, seen: Instant| meter.in_flight > 0 || now < seen + PRESENT_FOR;
        self.tokens.retain(|_, token| is_present(&token.meter, token.seen));
        self.recipients.retain(|_, recipient| is_present(&recipient.meter, recipient.seen));
        let active = self.recipients.values().filter(|r| r.is_active(now));
        self.n_active = active.count() as u64;
    }
}

#[cfg(test)]
mod tests {
    use super::super::policy::Limits;
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn policy(token: u128, recipient: u128) -> Policy {
        Policy {
            token_id: Uuid::from_u128(token),
            recipient_id: Uuid::from_u128(recipient),
            ..Policy::default()
        }
    }

    fn with_global(recipient: u128, global: Limits) -> Policy {
        Policy { global, ..policy(recipient, recipient) }
    }

    fn once(ledger: &mut Ledger, policy: &Policy, now: Instant) -> bool {
        let is_admitted = ledger.admit(policy, now).is_ok();
        if is_admitted {
            ledger.release(policy);
        }
        is_admitted
    }

    #[test]
    fn tokens_of_a_recipient_share_its_rate() {
        let now = Instant::now();
        let mut ledger = Ledger::new(now);
        let mut first = policy(1, 9);
        let mut second = policy(2, 9);
        first.token.requests = 3;
        (first.recipient.requests, second.recipient.requests) = (5, 5);
        let mut burst = |policy, now| (0..100).filter(|_| once(&mut ledger, policy, now)).count();
        assert_eq!([burst(&first, now), burst(&second, now)], [3, 2]);
        assert_eq!(burst(&second, now + 450 * MS), 2);
        assert_eq!(burst(&second, now + 60_000 * MS), 5);
        assert_eq!(ledger.tokens.len(), 1, "the idle token is forgotten");
    }

    #[test]
    fn a_flood_gets_only_what_others_leave_of_the_global_rate() {
        let start = Instant::now();
        let mut ledger = Ledger::new(start);
        let global = Limits { requests: 100, ..Limits::default() };
        let flood = with_global(1, global);
        let quiet = with_global(2, global);
        let mut n_flood = 0;
        for ms in 0..10_000 {
            let now = start + ms * MS;
            n_flood += u32::from(once(&mut ledger, &flood, now));
            assert!(ms % 50 != 0 || once(&mut ledger, &quiet, now), "at {ms}");
        }
        assert!((850..=950).contains(&n_flood), "{n_flood}");
    }

    #[test]
    fn global_slots_are_kept_for_other_recipients() {
        let now = Instant::now();
        let mut ledger = Ledger::new(now);
        let global = Limits { concurrency: 8, ..Limits::default() };
        let flood = with_global(1, global);
        let quiet = with_global(2, global);
        assert!(once(&mut ledger, &quiet, now));
        let mut held = |policy| (0..20).filter(|_| ledger.admit(policy, now).is_ok()).count();
        assert_eq!([held(&flood), held(&quiet)], [6, 2]);
    }

    #[test]
    fn global_bytes_are_shared_by_recipient_and_not_by_stream() {
        let start = Instant::now();
        let mut ledger = Ledger::new(start);
        let global = Limits { bytes: 1_000, ..Limits::default() };
        let policies = [with_global(1, global), with_global(2, global)];
        // Whose stream it is, and when it sends next.
        let mut streams = vec![(0, start); 8];
        streams.push((1, start));
        let mut sent = [0, 0];
        for now in (0..100_000).map(|ms| start + ms * MS) {
            for (who, next) in streams.iter_mut().filter(|(_, next)| *next <= now) {
                *next = now + ledger.reserve(&policies[*who], 100, now);
                sent[*who] += 100;
            }
        }
        assert!(sent.iter().all(|n| (48_000..53_000).contains(n)), "{sent:?}");
    }
}
