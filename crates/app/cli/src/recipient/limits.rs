//! The flags for the rate limits of a recipient or token.

use clap::Args;
use lakeport_admin_api::Limits;
use lakeport_types::parse_size;

/// The value of a flag; `None` for the store's default.
#[derive(Clone, Copy)]
struct Limit(Option<u64>);

#[derive(Args)]
pub(crate) struct LimitArgs {
    /// Requests per second on each node; 0 is unlimited, `default` the store's setting
    #[arg(long = "max-requests-per-second", value_name = "N", value_parser = count)]
    requests_per_second: Option<Limit>,
    /// Requests in progress on each node; 0 is unlimited, `default` the store's setting
    #[arg(long = "max-concurrency", value_name = "N", value_parser = count)]
    concurrency: Option<Limit>,
    /// Bytes per second from each node, such as 100MB; 0 is unlimited, `default` the store's setting
    #[arg(long = "max-bytes-per-second", value_name = "SIZE", value_parser = size)]
    bytes_per_second: Option<Limit>,
}

impl LimitArgs {
    pub(crate) fn is_given(&self) -> bool {
        let flags = [self.requests_per_second, self.concurrency, self.bytes_per_second];
        flags.iter().any(Option::is_some)
    }

    /// `current` with the given flags applied.
    pub(crate) fn over(&self, current: Limits) -> Limits {
        let pick = |flag: Option<Limit>, current| flag.map_or(current, |limit| limit.0);
        Limits {
            requests_per_second: pick(self.requests_per_second, current.requests_per_second),
            concurrency: pick(self.concurrency, current.concurrency),
            bytes_per_second: pick(self.bytes_per_second, current.bytes_per_second),
        }
    }
}

fn count(text: &str) -> Result<Limit, &'static str> {
    limit(text, text.parse()).map_err(|_| "expected a whole number, or default")
}

fn size(text: &str) -> Result<Limit, String> {
    limit(text, parse_size(text)).map_err(|error| format!("{error}; or default"))
}

fn limit<E>(text: &str, number: Result<u64, E>) -> Result<Limit, E> {
    match text {
        "default" => Ok(Limit(None)),
        "unlimited" => Ok(Limit(Some(0))),
        _ => number.map(|number| Limit(Some(number))),
    }
}

pub(crate) fn limits_text(limits: Limits) -> String {
    let named = [
        (limits.requests_per_second, "requests/s"),
        (limits.concurrency, "concurrent requests"),
        (limits.bytes_per_second, "bytes/s"),
    ];
    let texts = named.into_iter().filter_map(|(limit, unit)| match limit? {
        0 => Some(format!("unlimited {unit}")),
        limit => Some(format!("{limit} {unit}")),
    });
    if limits.is_empty() { "default".to_owned() } else { texts.collect::<Vec<_>>().join(", ") }
}
