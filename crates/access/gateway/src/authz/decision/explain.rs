//! Says why a request would be allowed or denied. The decision is that of the one authorisation.

use super::simulation::{Requester, Rule, Simulation};
use super::table_rights::Location;
use super::{Check, Request};
use crate::authn::error::AuthError;
use crate::authz::resource::{Context, Resource};
use crate::gateway::Gateway;
use futures::future::BoxFuture;
use lakeport_iam::{Action, Decision, Effect};
use lakeport_metadata::Freshness;

/// The statement by which one policy or grant decides a request.
#[derive(Clone, Debug, PartialEq)]
pub struct MatchedStatement {
    pub rule: Rule,
    /// Its `Sid`, or `#` and its position.
    pub statement: String,
    pub effect: Effect,
    /// Whether it is about the table that holds the object, and not about the object.
    pub is_on_table: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Explanation {
    /// `None` if it is allowed.
    pub denial: Option<String>,
    /// Of each policy and grant that has one.
    pub statements: Vec<MatchedStatement>,
}

impl Gateway {
    /// Evaluates a request without making it.
    pub fn explain<'a>(
        &'a self,
        requester: &'a Requester,
        action: Action,
        resource: &'a Resource,
        context: &'a Context,
    ) -> BoxFuture<'a, Result<Explanation, AuthError>> {
        Box::pin(async move {
            let view = self.metadata.control(Freshness::Linearizable).await?;
            let mut simulation = Simulation::new(self, &view);
            let who = simulation.simulate(requester)?;
            let check = if action.is_discovery() { Check::Discover } else { Check::Allow };
            let request = Request::new(&who.principal, action, resource, context);
            let decided = self.decide(request.checking(check)).await;
            let tagged = self.with_object_tags(resource, context).await;
            let (Ok(tagged), false) =
                (tagged, decided.as_ref().is_err_and(|denied| denied.is_unavailable))
            else {
                return Err(crate::authz::watched::unconfirmed());
            };
            let eval = tagged.of(&who.principal);
            let table = Location::find(&view, resource, context)?.table(None);
            let mut statements = Vec::new();
            for (rule, policy) in simulation.rules(&who, resource.bucket(), |_| true)? {
                let own = resource.evaluate([policy.as_ref()], action, &eval);
                let of_table = table.as_ref().filter(|_| rule != Rule::BucketPolicy);
                let of_table = of_table.map_or(Decision::ImplicitDeny, |table| {
                    table.evaluate(&policy, &who.principal, action, &tagged)
                });
                let (by, effect, is_on_table) = match (own, of_table) {
                    (Decision::ExplicitDeny { by }, _) => (by, Effect::Deny, false),
                    (_, Decision::ExplicitDeny { by }) => (by, Effect::Deny, true),
                    (Decision::Allow { by }, _) => (by, Effect::Allow, false),
                    (_, Decision::Allow { by }) => (by, Effect::Allow, true),
                    (Decision::ImplicitDeny, Decision::ImplicitDeny) => continue,
                };
                let statement = by.sid.unwrap_or_else(|| format!("#{}", by.statement + 1));
                statements.push(MatchedStatement { rule, statement, effect, is_on_table });
            }
            let access = simulation.bucket_access(resource.bucket())?;
            let denial = decided.err().map(|denied| match requester {
                Requester::Anonymous if access.is_some_and(|access| access.is_blocked) => {
                    "a public access block overrides the bucket's policy".to_owned()
                }
                _ => denied.reason,
            });
            Ok(Explanation { denial: who.blocked.map(str::to_owned).or(denial), statements })
        })
    }
}
