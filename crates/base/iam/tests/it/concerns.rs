//! Asking whether policies are about an action at all.

use crate::naive::{document, request, rule};
use lakeport_iam::{Decision, Effect, Policy, concern, evaluate};
use proptest::prelude::*;

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    /// Who asks whether a longer look is worth it must never be told no for a yes.
    #[test]
    fn what_is_not_concerned_does_not_decide(
        rules in prop::collection::vec(rule(), 1..=3),
        request in request(),
    ) {
        let policy = Policy::parse(&document(&rules)).unwrap();
        let found = evaluate([&policy], request.action, request.resource, &request.context());
        let concerns = |effect| concern([&policy], effect, request.action);
        match found {
            Decision::Allow { .. } => prop_assert!(concerns(Effect::Allow)),
            Decision::ExplicitDeny { .. } => prop_assert!(concerns(Effect::Deny)),
            Decision::ImplicitDeny => {}
        }
    }
}
