use super::network::Network;
use super::operator::{Comparison, Order};
use crate::context::EvalContext;
use crate::pattern::{Pattern, Verdict};
use std::net::IpAddr;
use time::format_description::well_known::Rfc3339;
use time::macros::format_description;
use time::{Date, OffsetDateTime};

/// What one value of the request is held against.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Test {
    Text {
        negated: bool,
        patterns: Vec<Pattern>,
    },
    Number(Order, Vec<f64>),
    /// Seconds since the epoch.
    Date(Order, Vec<f64>),
    Bool(Vec<bool>),
    Address {
        negated: bool,
        networks: Vec<Network>,
    },
    /// Whether the key shall be missing; about the request, not about one value.
    Missing(Vec<bool>),
}

impl Test {
    pub(super) fn parse(comparison: Comparison, values: &[String]) -> Result<Self, String> {
        match comparison {
            Comparison::Text { negated, wildcards, ignore_case } => {
                let patterns =
                    values.iter().map(|v| Pattern::with_variables(v, wildcards, ignore_case));
                Ok(Self::Text { negated, patterns: patterns.collect::<Result<_, _>>()? })
            }
            Comparison::Number(order) => {
                Ok(Self::Number(order, each(values, "a number", parse_number)?))
            }
            Comparison::Date(order) => Ok(Self::Date(order, each(values, "a date", parse_date)?)),
            Comparison::Bool => Ok(Self::Bool(each(values, "true or false", parse_bool)?)),
            Comparison::Null => Ok(Self::Missing(each(values, "true or false", parse_bool)?)),
            Comparison::Address { negated } => Ok(Self::Address {
                negated,
                networks: each(values, "an address or network", Network::parse)?,
            }),
        }
    }

    /// Whether it is fulfilled by what the plain operator is not.
    pub(super) fn is_negated(&self) -> bool {
        match self {
            Self::Text { negated, .. } | Self::Address { negated, .. } => *negated,
            Self::Number(order, _) | Self::Date(order, _) => *order == Order::NotEquals,
            Self::Bool(_) | Self::Missing(_) => false,
        }
    }

    pub(super) fn lacks_variable(&self, context: &EvalContext) -> bool {
        matches!(self, Self::Text { patterns, .. } if patterns.iter().any(|p| p.lacks_variable(context)))
    }

    /// Says yes if every value that begins with `prefix` fulfils it, and no if none does.
    pub(super) fn verdict_below(&self, prefix: &str, context: &EvalContext) -> Verdict {
        match self {
            Self::Text { patterns, negated } => {
                let fits = Verdict::any(patterns.iter().map(|p| p.matches_below(prefix, context)));
                if *negated { fits.not() } else { fits }
            }
            Self::Missing(expected) => Verdict::of(expected.contains(&false)),
            _ => Verdict::Unknown,
        }
    }

    /// Whether one value of the request fulfils it. A value that is no number, date or address
    /// equals none and is in no order to any.
    pub(super) fn verdict(&self, value: &str, context: &EvalContext) -> Verdict {
        let fits = match self {
            Self::Text { patterns, .. } => {
                Verdict::any(patterns.iter().map(|p| p.matches(value, context)))
            }
            Self::Number(order, expected) => {
                Verdict::of(parse_number(value).is_some_and(|v| in_order(*order, v, expected)))
            }
            Self::Date(order, expected) => {
                Verdict::of(parse_date(value).is_some_and(|v| in_order(*order, v, expected)))
            }
            Self::Bool(expected) => {
                Verdict::of(parse_bool(value).is_some_and(|v| expected.contains(&v)))
            }
            Self::Address { networks, .. } => {
                let address = value.parse::<IpAddr>().ok();
                let inside = |a: IpAddr| networks.iter().any(|n| n.contains(a));
                Verdict::of(address.is_some_and(inside))
            }
            Self::Missing(_) => Verdict::No,
        };
        if self.is_negated() { fits.not() } else { fits }
    }
}

/// The plain order; `NotEquals` is turned round by the caller.
#[allow(clippy::float_cmp)]
fn in_order(order: Order, value: f64, expected: &[f64]) -> bool {
    expected.iter().any(|&e| match order {
        Order::Equals | Order::NotEquals => value == e,
        Order::LessThan => value < e,
        Order::LessThanEquals => value <= e,
        Order::GreaterThan => value > e,
        Order::GreaterThanEquals => value >= e,
    })
}

fn each<T>(
    values: &[String],
    what: &str,
    parse: impl Fn(&str) -> Option<T>,
) -> Result<Vec<T>, String> {
    let parsed = values.iter().map(|v| parse(v).ok_or_else(|| format!("{v:?} is not {what}")));
    parsed.collect()
}

fn parse_number(text: &str) -> Option<f64> {
    // Digits only: "inf", "NaN" and "1e999" are no numbers of a policy.
    let digits = text.bytes().all(|b| b.is_ascii_digit() || b"+-.".contains(&b));
    text.parse().ok().filter(|n: &f64| digits && n.is_finite())
}

/// A moment of RFC 3339, a day, or seconds since the epoch.
#[allow(clippy::cast_precision_loss)]
fn parse_date(text: &str) -> Option<f64> {
    if let Some(seconds) = parse_number(text) {
        return Some(seconds);
    }
    let moment = match OffsetDateTime::parse(text, &Rfc3339) {
        Ok(moment) => moment,
        Err(_) => Date::parse(text, format_description!("[year]-[month]-[day]"))
            .ok()?
            .midnight()
            .assume_utc(),
    };
    Some(moment.unix_timestamp() as f64 + f64::from(moment.millisecond()) / 1000.0)
}

fn parse_bool(text: &str) -> Option<bool> {
    match text {
        "true" => Some(true),
        "false" => Some(false),
        _ => None,
    }
}
