//! Which of many requests a statement applies to: all, none, or only some. It serves reports, and admits no request.

use super::statement::Matcher;
use super::{Effect, Policy, Statement};
use crate::action::Names;
use crate::condition::Condition;
use crate::context::EvalContext;
use crate::pattern::{Pattern, Verdict};

/// The resources of the requests in question.
#[derive(Clone, Copy, Debug)]
pub enum Resources<'a> {
    /// The one with this ARN.
    One(&'a str),
    /// All whose ARNs begin with this.
    Below(&'a str),
}

/// A statement that applies to at least some of the requests in question.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Applying {
    pub effect: Effect,
    /// What a request must fulfil for it to apply, in words. Empty if it applies to all.
    pub conditions: Vec<String>,
}

impl Policy {
    /// Finds the statements that apply to an action on some of `resources`, for some values of the unknown keys.
    pub fn applying(
        &self,
        action: &str,
        resources: Resources<'_>,
        context: &EvalContext,
    ) -> Vec<Applying> {
        let applies = |statement: &&Statement| {
            statement.extent(Names::of(action), resources, context) != Verdict::No
        };
        let describe = |statement: &Statement| Applying {
            effect: statement.effect,
            conditions: statement.open_conditions(resources, context),
        };
        self.statements.iter().filter(applies).map(describe).collect()
    }
}

impl Statement {
    /// Whether it decides the most favourable request: an Allow must apply to any, and a Deny to all.
    pub(super) fn applies_at_best(
        &self,
        action: Names<'_>,
        resources: Resources<'_>,
        context: &EvalContext,
    ) -> bool {
        let extent = self.extent(action, resources, context);
        match self.effect {
            Effect::Allow => extent != Verdict::No,
            Effect::Deny => extent == Verdict::Yes,
        }
    }

    /// Says yes if it applies to all requests, and no if to none.
    fn extent(
        &self,
        action: Names<'_>,
        resources: Resources<'_>,
        context: &EvalContext,
    ) -> Verdict {
        if !self.concerns(action) {
            return Verdict::No;
        }
        let conditions = self.conditions.iter().map(|one| self.fulfilment(one, context));
        Verdict::all(conditions.chain(std::iter::once_with(|| self.selection(resources, context))))
    }

    /// As in a request, a missing variable keeps an Allow from applying, and not a Deny.
    fn fulfilment(&self, condition: &Condition, context: &EvalContext) -> Verdict {
        match condition.verdict(context) {
            Verdict::Unknown if !condition.varies(context) => {
                Verdict::of(self.effect == Effect::Deny)
            }
            verdict => verdict,
        }
    }

    fn selection(&self, resources: Resources<'_>, context: &EvalContext) -> Verdict {
        let Some((patterns, negated)) = self.resource.as_ref().map(Matcher::parts) else {
            return Verdict::Yes;
        };
        let each =
            patterns.iter().map(|pattern| self.coverage(pattern, negated, resources, context));
        let selected = Verdict::any(each);
        if negated { selected.not() } else { selected }
    }

    fn coverage(
        &self,
        pattern: &Pattern,
        negated: bool,
        resources: Resources<'_>,
        context: &EvalContext,
    ) -> Verdict {
        let (every, some) = match resources {
            Resources::One(arn) => {
                let verdict = pattern.matches(arn, context);
                (verdict, verdict)
            }
            Resources::Below(prefix) => {
                (pattern.matches_every(prefix, context), pattern.matches_some(prefix, context))
            }
        };
        let denies_by_matching = (self.effect == Effect::Deny) != negated;
        match (every, some) {
            (_, Verdict::No) => Verdict::No,
            (Verdict::Yes, _) => Verdict::Yes,
            _ if !pattern.lacks_variable(context) => Verdict::Unknown,
            _ if !denies_by_matching => Verdict::No,
            (Verdict::Unknown, _) => Verdict::Yes,
            (Verdict::No, _) => Verdict::Unknown,
        }
    }

    fn open_conditions(&self, resources: Resources<'_>, context: &EvalContext) -> Vec<String> {
        let is_open = |one: &&Condition| self.fulfilment(one, context) == Verdict::Unknown;
        let conditions = self.conditions.iter().filter(is_open);
        let mut open: Vec<String> = conditions.map(|one| one.text.clone()).collect();
        if let Some((patterns, negated)) = self.resource.as_ref().map(Matcher::parts)
            && self.selection(resources, context) == Verdict::Unknown
        {
            let overlaps =
                |one: &&Pattern| self.coverage(one, negated, resources, context) != Verdict::No;
            let patterns = Vec::from_iter(patterns.iter().filter(overlaps).map(Pattern::to_string));
            let verb = if negated { "does not match" } else { "matches" };
            open.push(format!("the resource {verb} {}", patterns.join(" or ")));
        }
        open
    }
}
