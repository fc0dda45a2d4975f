use crate::action::Names;
use crate::context::EvalContext;
use crate::policy::{Effect, Policy, Statement};

/// The statement that decided.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StatementRef {
    /// Place of its policy among those evaluated, from 0.
    pub policy: usize,
    /// Its place in the policy, from 0.
    pub statement: usize,
    pub sid: Option<String>,
}

/// What policies say about a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// A statement allows it and none denies it.
    Allow {
        /// The first that allows it.
        by: StatementRef,
    },
    /// No statement is about it. Another set of policies may still allow it.
    ImplicitDeny,
    /// A statement denies it. Nothing else allows it any more.
    ExplicitDeny {
        /// The first that denies it.
        by: StatementRef,
    },
}

impl Decision {
    pub fn is_allowed(&self) -> bool {
        matches!(self, Self::Allow { .. })
    }
}

/// Evaluates an action on a resource against the policies of a user, all together: their order does
/// not matter. Action names are compared without case, resources with it.
pub fn evaluate<'p>(
    policies: impl IntoIterator<Item = &'p Policy>,
    action: &str,
    resource: &str,
    context: &EvalContext,
) -> Decision {
    let action = Names::of(action);
    decide(numbered(policies), |s| s.applies(action, resource, context))
}

/// Evaluates an action on every resource whose ARN begins with `prefix`, whether or not it exists: on a whole folder. One
/// statement must allow it on all of them, and a Deny that may apply to any one of them wins.
pub fn evaluate_prefix<'p>(
    policies: impl IntoIterator<Item = &'p Policy>,
    action: &str,
    prefix: &str,
    context: &EvalContext,
) -> Decision {
    let action = Names::of(action);
    decide(numbered(policies), |s| s.applies_below(action, prefix, context))
}

/// Evaluates an action on at least one of the shares or recipients whose ARNs begin with `prefix`. It only admits a
/// request for a list, whose items must each be evaluated.
pub fn evaluate_some<'p>(
    policies: impl IntoIterator<Item = &'p Policy>,
    action: &str,
    prefix: &str,
    context: &EvalContext,
) -> Decision {
    let action = Names::of(action);
    decide(numbered(policies), |s| s.applies_to_some(action, prefix, context))
}

/// Evaluates whether an action may be allowed on some resource whose ARN begins with `prefix`, under some condition. It
/// errs towards yes, so it only tells what is worth offering, and must admit no request.
pub fn evaluate_possible<'p>(
    policies: impl IntoIterator<Item = &'p Policy>,
    action: &str,
    prefix: &str,
    context: &EvalContext,
) -> Decision {
    let action = Names::of(action);
    decide(numbered(policies), |s| s.decides_possibility(action, prefix, context))
}

/// The resources on which policies may allow an action. Each must still be evaluated.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reach {
    /// The ARNs that statements write out.
    pub named: Vec<String>,
    /// Whether a statement may allow it on others too.
    pub has_wildcard: bool,
}

/// Finds the resources whose ARNs begin with `prefix` on which an action may be allowed, so that a listing need not
/// evaluate all others.
pub fn reach<'p>(
    policies: impl IntoIterator<Item = &'p Policy>,
    action: &str,
    prefix: &str,
    context: &EvalContext,
) -> Reach {
    let mut reach = Reach::default();
    for statement in policies.into_iter().flat_map(|policy| &policy.statements) {
        statement.add_reach(Names::of(action), prefix, context, &mut reach);
    }
    reach
}

fn numbered<'p>(
    policies: impl IntoIterator<Item = &'p Policy>,
) -> impl Iterator<Item = (usize, usize, &'p Statement)> {
    policies.into_iter().enumerate().flat_map(|(p, policy)| {
        let statements = policy.statements.iter().enumerate();
        statements.map(move |(s, statement)| (p, s, statement))
    })
}

/// Whether any statement of these policies allows (or denies) an action at all, on whatever resource
/// and under whatever condition. Tells cheaply that a longer look would change nothing.
pub fn concern<'p>(
    policies: impl IntoIterator<Item = &'p Policy>,
    effect: Effect,
    action: &str,
) -> bool {
    let action = Names::of(action);
    let statements = policies.into_iter().flat_map(|policy| &policy.statements);
    let mut statements = statements.filter(|statement| statement.effect == effect);
    statements.any(|statement| statement.concerns(action))
}

/// Whether a statement of these policies allows an action on a resource in `folder` because it names that
/// folder, and not as one thing among all that it fits. Both are ARNs; the folder's ends in a slash. What
/// other statements deny is not asked.
pub fn allows_by_name<'p>(
    policies: impl IntoIterator<Item = &'p Policy>,
    action: &str,
    folder: &str,
    resource: &str,
    context: &EvalContext,
) -> bool {
    let action = Names::of(action);
    let statements = policies.into_iter().flat_map(|policy| &policy.statements);
    let mut allowing = statements.filter(|statement| statement.effect == Effect::Allow);
    allowing.any(|statement| {
        statement.names_in(folder, resource, context)
            && statement.applies(action, resource, context)
    })
}

fn decide<'p>(
    statements: impl Iterator<Item = (usize, usize, &'p Statement)>,
    applies: impl Fn(&Statement) -> bool,
) -> Decision {
    let mut allow = None;
    for (policy, statement, found) in statements {
        // Once something allows it, only a deny can change the answer.
        if allow.is_some() && found.effect == Effect::Allow {
            continue;
        }
        if !applies(found) {
            continue;
        }
        let by = StatementRef { policy, statement, sid: found.sid.clone() };
        match found.effect {
            Effect::Deny => return Decision::ExplicitDeny { by },
            Effect::Allow => allow = Some(by),
        }
    }
    match allow {
        Some(by) => Decision::Allow { by },
        None => Decision::ImplicitDeny,
    }
}
