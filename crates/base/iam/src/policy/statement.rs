use super::extent::Resources;
use super::raw::{RawEffect, RawStatement, Texts};
use crate::action::Names;
use crate::condition::Condition;
use crate::context::EvalContext;
use crate::evaluate::Reach;
use crate::pattern::{Pattern, Verdict};

const ACTION_CHARS_MAX: usize = 128;

/// Longest pattern of a resource: the longest key, its ARN, and room for variables.
const RESOURCE_BYTES_MAX: usize = 2048;

/// Services whose actions policies may name. Those of `kms` are known to policies that come from
/// elsewhere, and match nothing here.
const SERVICES: [&str; 6] = ["s3", "admin", "sharing", "kms", "sts", "s3tables"];

/// Services whose actions are about the cluster, so that a statement need not name a resource.
const WITHOUT_RESOURCE: [&str; 4] = ["admin", "sharing", "kms", "sts"];

/// Beginnings that a resource may have, besides `*` alone.
const RESOURCE_PREFIXES: [&str; 3] = ["arn:aws:s3:", "arn:aws:s3tables:", "arn:lakeport:sharing:"];

/// The prefix of the ARNs of shares and recipients, whose names are case-insensitive.
const SHARING_ARN: &str = "arn:lakeport:sharing:::";
/// The ARN of the whole store. A pattern that matches it also matches every share and recipient.
const STORE_ARN: &str = "arn:aws:s3:::*";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Effect {
    /// What it is about is allowed, unless denied elsewhere.
    Allow,
    /// What it is about is denied, whatever allows it.
    Deny,
}

/// Patterns that must or must not fit.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Matcher {
    AnyOf(Vec<Pattern>),
    NoneOf(Vec<Pattern>),
}

impl Matcher {
    /// Its patterns, and whether they are negated.
    pub(super) fn parts(&self) -> (&[Pattern], bool) {
        match self {
            Self::AnyOf(patterns) => (patterns, false),
            Self::NoneOf(patterns) => (patterns, true),
        }
    }

    /// Whether it selects a thing that goes by any of these names.
    fn verdict<'t>(&self, names: impl Iterator<Item = &'t str>, context: &EvalContext) -> Verdict {
        let (patterns, negated) = self.parts();
        let each = names.flat_map(|name| patterns.iter().map(move |p| p.matches(name, context)));
        let fits = Verdict::any(each);
        if negated { fits.not() } else { fits }
    }

    /// Whether it surely selects every resource that begins with `prefix`. Patterns that do so only together don't count.
    fn selects_every(&self, prefix: &str, context: &EvalContext) -> bool {
        match self {
            Self::AnyOf(patterns) => is_covered(patterns, prefix, context),
            Self::NoneOf(patterns) => !may_overlap(patterns, prefix, context),
        }
    }

    /// Whether it may select some resource that begins with `prefix`.
    fn may_select_some(&self, prefix: &str, context: &EvalContext) -> bool {
        match self {
            Self::AnyOf(patterns) => may_overlap(patterns, prefix, context),
            Self::NoneOf(patterns) => !is_covered(patterns, prefix, context),
        }
    }
}

fn is_covered(patterns: &[Pattern], prefix: &str, context: &EvalContext) -> bool {
    let mut patterns = patterns.iter();
    patterns.any(|pattern| pattern.matches_every(prefix, context) == Verdict::Yes)
}

fn may_overlap(patterns: &[Pattern], prefix: &str, context: &EvalContext) -> bool {
    let mut patterns = patterns.iter();
    patterns.any(|pattern| pattern.matches_some(prefix, context) != Verdict::No)
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Statement {
    pub(crate) sid: Option<String>,
    pub(crate) effect: Effect,
    action: Matcher,
    /// `None`: about the cluster.
    pub(super) resource: Option<Matcher>,
    pub(super) conditions: Vec<Condition>,
}

impl Statement {
    pub(super) fn from_raw(raw: RawStatement) -> Result<Self, String> {
        let effect = match raw.effect {
            RawEffect::Allow => Effect::Allow,
            RawEffect::Deny => Effect::Deny,
        };
        let (actions, not_action) =
            either(raw.action, raw.not_action, "Action")?.ok_or("Action is missing")?;
        let resource = either(raw.resource, raw.not_resource, "Resource")?;
        if resource.is_none() && (not_action || !actions.0.iter().all(|a| needs_no_resource(a))) {
            return Err("Resource is missing".to_owned());
        }
        // No request has a KMS action. Catalogs add such statements, with resources and conditions of their own.
        let is_about_kms = !not_action
            && effect == Effect::Allow
            && actions
                .0
                .iter()
                .all(|action| service(action).is_some_and(|name| name.eq_ignore_ascii_case("kms")));
        let actions = actions.0.iter().map(|a| action_pattern(a));
        let actions = actions.collect::<Result<_, _>>()?;
        if is_about_kms {
            let action = matcher(actions, false);
            let resource = Some(matcher(Vec::new(), false));
            return Ok(Self { sid: raw.sid, effect, action, resource, conditions: Vec::new() });
        }
        let resource = match resource {
            None => None,
            Some((texts, negated)) => {
                let patterns = texts.0.iter().map(|r| resource_pattern(r));
                Some(matcher(patterns.collect::<Result<_, _>>()?, negated))
            }
        };
        let mut conditions = Vec::new();
        for (operator, entries) in raw.condition.0 {
            for (key, values) in entries.0 {
                conditions.push(Condition::parse(&operator, &key, &values.0)?);
            }
        }
        Ok(Self {
            sid: raw.sid,
            effect,
            action: matcher(actions, not_action),
            resource,
            conditions,
        })
    }

    /// Whether it decides this request. What can't be evaluated doesn't allow, and does deny.
    pub(crate) fn applies(&self, action: Names<'_>, resource: &str, context: &EvalContext) -> bool {
        if context.assumes_best() {
            return self.applies_at_best(action, Resources::One(resource), context);
        }
        let verdict = self.verdict(action, resource, context);
        match self.effect {
            Effect::Allow => verdict == Verdict::Yes,
            Effect::Deny => verdict != Verdict::No,
        }
    }

    /// Whether it decides a request for all resources that begin with `prefix`: an Allow must apply to every one of
    /// them, a Deny to any.
    pub(crate) fn applies_below(
        &self,
        action: Names<'_>,
        prefix: &str,
        context: &EvalContext,
    ) -> bool {
        if context.assumes_best() {
            return self.applies_at_best(action, Resources::Below(prefix), context);
        }
        if !self.concerns(action) {
            return false;
        }
        let conditions = Verdict::all(self.conditions.iter().map(|c| c.verdict(context)));
        let resource = self.resource.as_ref();
        match self.effect {
            Effect::Allow => {
                conditions == Verdict::Yes
                    && resource.is_none_or(|r| r.selects_every(prefix, context))
            }
            Effect::Deny => {
                conditions != Verdict::No
                    && resource.is_none_or(|r| r.may_select_some(prefix, context))
            }
        }
    }

    /// Whether it decides a request to list the shares or recipients whose ARNs begin with `prefix`: an Allow must apply
    /// to any of them, a Deny to all.
    pub(crate) fn applies_to_some(
        &self,
        action: Names<'_>,
        prefix: &str,
        context: &EvalContext,
    ) -> bool {
        if !self.concerns(action) {
            return false;
        }
        let conditions = Verdict::all(self.conditions.iter().map(|c| c.verdict(context)));
        let selects = self.resource.as_ref().is_none_or(|resource| {
            let of_store = resource.verdict(std::iter::once(STORE_ARN), context);
            match (resource, of_store, self.effect) {
                (Matcher::AnyOf(_), Verdict::Yes, _) => true,
                (Matcher::NoneOf(_), Verdict::No, _) => false,
                (_, _, Effect::Allow) => resource.may_select_some(prefix, context),
                (_, _, Effect::Deny) => resource.selects_every(prefix, context),
            }
        });
        match self.effect {
            Effect::Allow => selects && conditions == Verdict::Yes,
            Effect::Deny => selects && conditions != Verdict::No,
        }
    }

    /// Whether it decides if any request below `prefix` can be allowed: an Allow may apply to one, a Deny applies to all.
    pub(crate) fn decides_possibility(
        &self,
        action: Names<'_>,
        prefix: &str,
        context: &EvalContext,
    ) -> bool {
        let resource = self.resource.as_ref();
        self.concerns(action)
            && match self.effect {
                Effect::Allow => resource.is_none_or(|r| r.may_select_some(prefix, context)),
                Effect::Deny => {
                    self.conditions.is_empty()
                        && resource.is_none_or(|r| r.selects_every(prefix, context))
                }
            }
    }

    /// Adds the resources below `prefix` on which it may allow an action.
    pub(crate) fn add_reach(
        &self,
        action: Names<'_>,
        prefix: &str,
        context: &EvalContext,
        reach: &mut Reach,
    ) {
        if self.effect == Effect::Deny
            || !self.concerns(action)
            || Verdict::all(self.conditions.iter().map(|c| c.verdict(context))) == Verdict::No
        {
            return;
        }
        let Some(Matcher::AnyOf(patterns)) = &self.resource else {
            let resource = self.resource.as_ref();
            reach.has_wildcard |= resource.is_none_or(|r| r.may_select_some(prefix, context));
            return;
        };
        for pattern in patterns.iter().filter(|p| p.matches_some(prefix, context) != Verdict::No) {
            match pattern.literal() {
                Some(arn) => reach.named.push(arn),
                None => reach.has_wildcard = true,
            }
        }
    }

    /// Whether it is about an action, be it on one resource or under one condition.
    pub(crate) fn concerns(&self, action: Names<'_>) -> bool {
        // Patterns of actions have no variables: nothing of a request matters to them.
        self.action.verdict(action.iter(), &EvalContext::new()) == Verdict::Yes
    }

    /// Whether it is about a resource by a pattern that writes out the folder it lies in.
    pub(crate) fn names_in(&self, folder: &str, resource: &str, context: &EvalContext) -> bool {
        let Some(Matcher::AnyOf(patterns)) = &self.resource else {
            return false;
        };
        let mut patterns = patterns.iter().filter(|p| p.begins_with(folder));
        patterns.any(|p| p.matches(resource, context) == Verdict::Yes)
    }

    pub(super) fn verdict(
        &self,
        action: Names<'_>,
        resource: &str,
        context: &EvalContext,
    ) -> Verdict {
        let of_action = std::iter::once_with(|| self.action.verdict(action.iter(), context));
        let named = || std::iter::once(resource).chain(store_if_managed(resource));
        let of_resource = self.resource.iter().map(|r| r.verdict(named(), context));
        let of_conditions = self.conditions.iter().map(|c| c.verdict(context));
        Verdict::all(of_action.chain(of_resource).chain(of_conditions))
    }
}

/// The second name of a share or recipient.
fn store_if_managed<'a>(resource: &str) -> Option<&'a str> {
    let rest = resource.strip_prefix(SHARING_ARN)?;
    rest.contains('/').then_some(STORE_ARN)
}

/// The texts of `Name` or `NotName`, and whether it was the latter.
fn either(
    plain: Option<Texts>,
    negated: Option<Texts>,
    name: &str,
) -> Result<Option<(Texts, bool)>, String> {
    let found = match (plain, negated) {
        (Some(_), Some(_)) => return Err(format!("{name} and Not{name} are mutually exclusive")),
        (Some(texts), None) => Some((texts, false)),
        (None, Some(texts)) => Some((texts, true)),
        (None, None) => None,
    };
    if found.as_ref().is_some_and(|(texts, _)| texts.0.is_empty()) {
        return Err(format!("{name} is empty"));
    }
    Ok(found)
}

fn matcher(patterns: Vec<Pattern>, negated: bool) -> Matcher {
    if negated { Matcher::NoneOf(patterns) } else { Matcher::AnyOf(patterns) }
}

fn service(action: &str) -> Option<&str> {
    action.split_once(':').map(|(service, _)| service)
}

fn needs_no_resource(action: &str) -> bool {
    let known = |s: &str| WITHOUT_RESOURCE.iter().any(|w| w.eq_ignore_ascii_case(s));
    service(action).is_some_and(known)
}

pub(super) fn action_pattern(text: &str) -> Result<Pattern, String> {
    if text == "*" {
        return Ok(Pattern::action(text));
    }
    let known = |s: &str| SERVICES.iter().any(|k| k.eq_ignore_ascii_case(s));
    let name = text.split_once(':').map_or("", |(_, name)| name);
    let shaped = !name.is_empty()
        && text.len() <= ACTION_CHARS_MAX
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "*?".contains(c));
    if !shaped || !service(text).is_some_and(known) {
        return Err(format!("{text:?} is not a valid action"));
    }
    // AIStor's umbrella over every action on shares and their tokens.
    if text.eq_ignore_ascii_case("admin:DeltaSharing") {
        return Ok(Pattern::action("admin:DeltaSharing*"));
    }
    Ok(Pattern::action(text))
}

pub(super) fn resource_pattern(text: &str) -> Result<Pattern, String> {
    if text.len() > RESOURCE_BYTES_MAX {
        let len = text.len();
        return Err(format!("a resource has {len} bytes; the limit is {RESOURCE_BYTES_MAX}"));
    }
    if text != "*" && !RESOURCE_PREFIXES.iter().any(|p| text.starts_with(p)) {
        return Err(format!(
            "{text:?} is not a valid resource: use an ARN such as \"arn:aws:s3:::bucket/key\""
        ));
    }
    Pattern::with_variables(text, true, text.starts_with("arn:lakeport:sharing:"))
}
