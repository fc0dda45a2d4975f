/// How many of a request's values a condition is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Quantifier {
    None,
    ForAllValues,
    ForAnyValue,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    Equals,
    NotEquals,
    LessThan,
    LessThanEquals,
    GreaterThan,
    GreaterThanEquals,
}

/// What is compared, and how.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Comparison {
    Text { negated: bool, wildcards: bool, ignore_case: bool },
    Number(Order),
    Date(Order),
    Bool,
    Address { negated: bool },
    Null,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Operator {
    pub(super) quantifier: Quantifier,
    pub(super) if_exists: bool,
    pub(super) comparison: Comparison,
}

impl Operator {
    pub(super) fn parse(name: &str) -> Result<Self, String> {
        let (quantifier, rest) = match name.split_once(':') {
            None => (Quantifier::None, name),
            Some(("ForAllValues", rest)) => (Quantifier::ForAllValues, rest),
            Some(("ForAnyValue", rest)) => (Quantifier::ForAnyValue, rest),
            Some(_) => return Err(unknown(name)),
        };
        let (plain, if_exists) = match rest.strip_suffix("IfExists") {
            Some(plain) => (plain, true),
            None => (rest, false),
        };
        let comparison = comparison(plain).ok_or_else(|| unknown(name))?;
        if comparison == Comparison::Null && (if_exists || quantifier != Quantifier::None) {
            return Err(unknown(name));
        }
        Ok(Self { quantifier, if_exists, comparison })
    }
}

fn comparison(name: &str) -> Option<Comparison> {
    if let Some(order) = name.strip_prefix("Numeric") {
        return self::order(order).map(Comparison::Number);
    }
    if let Some(order) = name.strip_prefix("Date") {
        return self::order(order).map(Comparison::Date);
    }
    let text = |negated, wildcards, ignore_case| {
        Some(Comparison::Text { negated, wildcards, ignore_case })
    };
    match name {
        "StringEquals" => text(false, false, false),
        "StringNotEquals" => text(true, false, false),
        "StringEqualsIgnoreCase" => text(false, false, true),
        "StringNotEqualsIgnoreCase" => text(true, false, true),
        "StringLike" => text(false, true, false),
        "StringNotLike" => text(true, true, false),
        "Bool" => Some(Comparison::Bool),
        "IpAddress" => Some(Comparison::Address { negated: false }),
        "NotIpAddress" => Some(Comparison::Address { negated: true }),
        "Null" => Some(Comparison::Null),
        _ => None,
    }
}

fn order(name: &str) -> Option<Order> {
    match name {
        "Equals" => Some(Order::Equals),
        "NotEquals" => Some(Order::NotEquals),
        "LessThan" => Some(Order::LessThan),
        "LessThanEquals" => Some(Order::LessThanEquals),
        "GreaterThan" => Some(Order::GreaterThan),
        "GreaterThanEquals" => Some(Order::GreaterThanEquals),
        _ => None,
    }
}

fn unknown(name: &str) -> String {
    format!("unknown condition operator {name:?}")
}
