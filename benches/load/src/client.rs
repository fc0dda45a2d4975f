//! One client: a thread with a connection that works until it is told to stop.

use crate::args::{Args, Operation};
use crate::bodies::Bodies;
use crate::connection::Connection;
use crate::sign::{Signer, UNSIGNED};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Faults that are told word for word; the others are only counted.
const MAX_TOLD: usize = 3;

/// What all clients share.
pub(crate) struct Shared<'a> {
    pub(crate) args: &'a Args,
    pub(crate) bodies: Bodies,
    pub(crate) next: AtomicU64,
    /// Operations done, for the progress line.
    pub(crate) done: AtomicU64,
    pub(crate) measured_from: Instant,
    pub(crate) until: Instant,
}

/// What a client saw while the clock ran.
#[derive(Default)]
pub(crate) struct Seen {
    pub(crate) took: Vec<Duration>,
    pub(crate) bytes: u64,
    pub(crate) n_faults: u64,
    pub(crate) told: Vec<String>,
}

pub(crate) fn key(args: &Args, n: u64) -> String {
    format!("/{}/{}{n:09}", args.bucket, args.prefix)
}

pub(crate) fn run(shared: &Shared<'_>, index: usize) -> Seen {
    let args = shared.args;
    let mut signer = Signer::new(&args.access_key, &args.secret_key, &args.address);
    let mut connection = Connection::new(&args.address).with_tls(args.tls.clone());
    let mut random = seed(index);
    let mut seen = Seen::default();
    while let Some(n) = next(shared, &mut random) {
        let begun = Instant::now();
        if begun >= shared.until {
            break;
        }
        let outcome = once(shared, n, &mut random, &mut signer, &mut connection);
        let took = begun.elapsed();
        shared.done.fetch_add(1, Ordering::Relaxed);
        match outcome {
            Ok(bytes) if begun >= shared.measured_from => {
                seen.took.push(took);
                seen.bytes += bytes;
            }
            Ok(_) => {}
            Err(fault) => {
                seen.n_faults += 1;
                if seen.told.len() < MAX_TOLD {
                    seen.told.push(format!("{}: {fault}", key(args, n)));
                }
            }
        }
    }
    seen
}

/// In turn for what has a count and for writers, any for readers.
fn next(shared: &Shared<'_>, random: &mut u64) -> Option<u64> {
    let args = shared.args;
    let in_turn = args.count.is_some() || args.operation == Operation::Put;
    if !in_turn {
        return Some(draw(random) % args.keys);
    }
    let n = shared.next.fetch_add(1, Ordering::Relaxed);
    let end = args.count.unwrap_or(u64::MAX);
    (n < end).then_some(n % args.keys)
}

/// Where the numbers begin that a client draws.
pub(crate) fn seed(index: usize) -> u64 {
    0x2545_f491_4f6c_dd1d_u64.wrapping_mul(index as u64 * 2 + 1)
}

pub(crate) fn draw(random: &mut u64) -> u64 {
    *random ^= *random << 13;
    *random ^= *random >> 7;
    *random ^= *random << 17;
    *random >> 11
}

fn head(args: &Args, signer: &mut Signer, method: &str, path: &str, payload: &str) -> String {
    if args.anonymous {
        format!("{method} {path} HTTP/1.1\r\nhost: {}\r\n", args.address)
    } else {
        signer.head(method, path, "", payload)
    }
}

/// One operation; gives the bytes of body that went over the wire.
fn once(
    shared: &Shared<'_>,
    n: u64,
    random: &mut u64,
    signer: &mut Signer,
    connection: &mut Connection,
) -> Result<u64, String> {
    let args = shared.args;
    let path = args.target.clone().unwrap_or_else(|| key(args, n));
    let (mut text, body, wanted) = match args.operation {
        Operation::Put => {
            let mut head = head(args, signer, "PUT", &path, shared.bodies.payload());
            head += &format!("content-length: {}\r\n", args.size);
            (head, shared.bodies.of(n), (200, 0))
        }
        Operation::Range => {
            let places = (args.size - args.range_bytes) / args.range_step + 1;
            let place = usize::try_from(draw(random)).unwrap_or(0) % places;
            let from = args.range_from.unwrap_or(place * args.range_step);
            let mut head = head(args, signer, "GET", &path, UNSIGNED);
            head += &format!("range: bytes={from}-{}\r\n", from + args.range_bytes - 1);
            (head, &[][..], (206, args.range_bytes as u64))
        }
        _ => {
            let head = head(args, signer, "GET", &path, UNSIGNED);
            (head, &[][..], (200, args.size as u64))
        }
    };
    text += "\r\n";

    let right = shared.bodies.of(n);
    let mut at = 0;
    let mut same = true;
    let mut said = Vec::new();
    let verify = args.operation == Operation::Verify;
    let answer = connection.exchange(&text, body, &mut |part| {
        if verify {
            same &= right.get(at..at + part.len()) == Some(part);
        }
        at += part.len();
        if said.len() < 300 {
            said.extend_from_slice(&part[..part.len().min(300)]);
        }
    });
    let answer = answer.map_err(|e| e.to_string())?;
    if (answer.status, answer.body_bytes) != wanted {
        let status = answer.status;
        let bytes = answer.body_bytes;
        let said = String::from_utf8_lossy(&said).into_owned();
        return Err(format!("status {status}, {bytes} bytes: {said}"));
    }
    if !same {
        return Err("the body is not what was written".to_owned());
    }
    Ok(if args.operation == Operation::Put { args.size as u64 } else { answer.body_bytes })
}
