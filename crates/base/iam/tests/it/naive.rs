//! The evaluator beside a naive one that is written from the definition, on random policies over a
//! small world.

use lakeport_iam::{Decision, EvalContext, Policy, evaluate};
use proptest::prelude::*;
use serde_json::{Value, json};

#[derive(Clone, Debug)]
pub(crate) struct Rule {
    allow: bool,
    actions: Vec<&'static str>,
    not_action: bool,
    resources: Vec<&'static str>,
    not_resource: bool,
    conditions: Vec<Cond>,
}

#[derive(Clone, Debug)]
struct Cond {
    quantifier: &'static str,
    operator: &'static str,
    if_exists: bool,
    key: &'static str,
    values: Vec<&'static str>,
}

#[derive(Clone, Debug)]
pub(crate) struct Request {
    pub(crate) action: &'static str,
    pub(crate) resource: &'static str,
    prefix: Option<Vec<&'static str>>,
    delimiter: Option<Vec<&'static str>>,
}

impl Request {
    pub(crate) fn context(&self) -> EvalContext {
        let mut context = EvalContext::new();
        for (key, values) in [("s3:prefix", &self.prefix), ("s3:delimiter", &self.delimiter)] {
            if let Some(values) = values {
                context.set_all(key, values.iter().map(|v| (*v).to_owned()));
            }
        }
        context
    }
}

fn some_of<T: Clone + std::fmt::Debug + 'static>(
    all: &'static [T],
    n: std::ops::RangeInclusive<usize>,
) -> impl Strategy<Value = Vec<T>> {
    prop::collection::vec(prop::sample::select(all), n)
}

fn cond() -> impl Strategy<Value = Cond> {
    let quantifiers: &[&str] = &["", "ForAllValues:", "ForAnyValue:"];
    let operators: &[&str] = &[
        "StringEquals",
        "StringNotEquals",
        "StringLike",
        "StringNotLike",
        "NumericLessThan",
        "NumericNotEquals",
    ];
    (
        prop::sample::select(quantifiers),
        prop::sample::select(operators),
        any::<bool>(),
        prop::sample::select(&["s3:prefix", "s3:delimiter"][..]),
        any::<bool>(),
        some_of(&["1", "2", "12", "1*"], 1..=2),
    )
        .prop_map(|(quantifier, operator, if_exists, key, null, values)| {
            if null {
                return Cond {
                    quantifier: "",
                    operator: "Null",
                    if_exists: false,
                    key,
                    values: vec![if values.len() == 1 { "true" } else { "false" }],
                };
            }
            let numeric = operator.starts_with("Numeric");
            let values = values.into_iter().map(|v| if numeric && v == "1*" { "3" } else { v });
            Cond { quantifier, operator, if_exists, key, values: values.collect() }
        })
}

pub(crate) fn rule() -> impl Strategy<Value = Rule> {
    (
        any::<bool>(),
        some_of(&["s3:GetObject", "s3:Get*", "s3:PutObject", "s3:*", "*"], 1..=2),
        prop::bool::weighted(0.2),
        some_of(
            &["*", "arn:aws:s3:::a", "arn:aws:s3:::a/*", "arn:aws:s3:::?/x", "arn:aws:s3:::b*"],
            1..=2,
        ),
        prop::bool::weighted(0.2),
        prop::collection::vec(cond(), 0..=2),
    )
        .prop_map(|(allow, actions, not_action, resources, not_resource, conditions)| Rule {
            allow,
            actions,
            not_action,
            resources,
            not_resource,
            conditions,
        })
}

pub(crate) fn request() -> impl Strategy<Value = Request> {
    let values = || prop::option::of(some_of(&["1", "2", "12", "x"], 0..=3));
    (
        prop::sample::select(&["s3:GetObject", "s3:PutObject", "admin:Heal"][..]),
        prop::sample::select(&["arn:aws:s3:::a", "arn:aws:s3:::a/x", "arn:aws:s3:::bb/x/y"][..]),
        values(),
        values(),
    )
        .prop_map(|(action, resource, prefix, delimiter)| Request {
            action,
            resource,
            prefix,
            delimiter,
        })
}

pub(crate) fn document(rules: &[Rule]) -> String {
    let statements = rules.iter().map(|rule| {
        let mut block = serde_json::Map::new();
        for c in &rule.conditions {
            let suffix = if c.if_exists { "IfExists" } else { "" };
            let operator = format!("{}{}{suffix}", c.quantifier, c.operator);
            let entry = block.entry(operator).or_insert_with(|| json!({}));
            entry[c.key] = json!(c.values);
        }
        let action = if rule.not_action { "NotAction" } else { "Action" };
        let resource = if rule.not_resource { "NotResource" } else { "Resource" };
        json!({
            "Effect": if rule.allow { "Allow" } else { "Deny" },
            action: rule.actions, resource: rule.resources, "Condition": Value::Object(block),
        })
    });
    json!({"Version": "2012-10-17", "Statement": statements.collect::<Vec<_>>()}).to_string()
}

fn glob(pattern: &[u8], text: &[u8]) -> bool {
    match pattern.split_first() {
        None => text.is_empty(),
        Some((b'*', rest)) => (0..=text.len()).any(|n| glob(rest, &text[n..])),
        Some((b'?', rest)) => !text.is_empty() && glob(rest, &text[1..]),
        Some((c, rest)) => text.first() == Some(c) && glob(rest, &text[1..]),
    }
}

fn matches(pattern: &str, text: &str) -> bool {
    glob(pattern.as_bytes(), text.as_bytes())
}

/// One value of the request against all of the policy's, by the operator as it is called.
fn holds(c: &Cond, value: &str) -> bool {
    let any = |test: &dyn Fn(&str) -> bool| c.values.iter().any(|v| test(v));
    let number = |text: &str| text.parse::<f64>().ok();
    match c.operator {
        "StringEquals" => any(&|v| v == value),
        "StringNotEquals" => !any(&|v| v == value),
        "StringLike" => any(&|v| matches(v, value)),
        "StringNotLike" => !any(&|v| matches(v, value)),
        "NumericLessThan" => any(&|v| number(value).is_some_and(|n| n < number(v).unwrap())),
        "NumericNotEquals" => !any(&|v| number(value).is_some_and(|n| n == number(v).unwrap())),
        other => panic!("{other}"),
    }
}

fn fulfils(c: &Cond, request: &Request) -> bool {
    let values = match c.key {
        "s3:prefix" => request.prefix.clone().unwrap_or_default(),
        _ => request.delimiter.clone().unwrap_or_default(),
    };
    if c.operator == "Null" {
        return c.values.contains(&if values.is_empty() { "true" } else { "false" });
    }
    let negated = c.operator.contains("Not");
    if values.is_empty() {
        return c.if_exists
            || match c.quantifier {
                "" => negated,
                "ForAllValues:" => true,
                _ => false,
            };
    }
    match c.quantifier {
        "ForAllValues:" => values.iter().all(|v| holds(c, v)),
        "ForAnyValue:" => values.iter().any(|v| holds(c, v)),
        _ if negated => values.iter().all(|v| holds(c, v)),
        _ => values.iter().any(|v| holds(c, v)),
    }
}

fn about(rule: &Rule, request: &Request) -> bool {
    let action = rule.actions.iter().any(|a| matches(a, request.action));
    let resource = rule.resources.iter().any(|r| matches(r, request.resource));
    action != rule.not_action
        && resource != rule.not_resource
        && last_of_each(&rule.conditions).iter().all(|c| fulfils(c, request))
}

/// Of two conditions with one operator and key, the document has only the latter.
fn last_of_each(conditions: &[Cond]) -> Vec<&Cond> {
    let name = |c: &Cond| (c.quantifier, c.operator, c.if_exists, c.key);
    let later = |at: usize| conditions[at + 1..].iter();
    let kept = conditions
        .iter()
        .enumerate()
        .filter(|(at, c)| later(*at).all(|other| name(other) != name(c)));
    kept.map(|(_, c)| c).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn both_decide_alike(
        first in prop::collection::vec(rule(), 1..=3),
        second in prop::collection::vec(rule(), 1..=2),
        request in request(),
    ) {
        let policies = [&first, &second].map(|rules| Policy::parse(&document(rules)).unwrap());
        let context = request.context();
        let rules = first.iter().chain(&second);
        let about: Vec<_> = rules.filter(|rule| about(rule, &request)).collect();
        let expected = if about.iter().any(|r| !r.allow) {
            '-'
        } else if about.is_empty() {
            ' '
        } else {
            '+'
        };
        let found = match evaluate(&policies, request.action, request.resource, &context) {
            Decision::Allow { .. } => '+',
            Decision::ExplicitDeny { .. } => '-',
            Decision::ImplicitDeny => ' ',
        };
        prop_assert_eq!(found, expected);
    }
}
