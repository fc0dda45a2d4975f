//! Whether what is written may take the place of another object.
//!
//! A file of a table is as lost when another one is written over it as when it is deleted, so it takes the same
//! rights. Those to write there are asked for as always, and are enough where nothing lies yet, and for what is none of
//! the table's own files.

use crate::authn::principal::Principal;
use crate::authz::authorize::{Denied, is_allowed, noted};
use crate::authz::decision::{Check, Location, Request};
use crate::authz::resource::{Context, Resource};
use crate::gateway::Gateway;
use futures::future::BoxFuture;
use lakeport_iam::Action;
use lakeport_metadata::Freshness;

impl Gateway {
    /// Whether an object has to stay as it is, should there be one, when `principal` writes to its
    /// key: it would be a file of a table, and they may not delete it. A yes has to be asked for at
    /// its source, by [`Self::authorize_overwriting`], once it matters. Fails if tables can't be
    /// looked up now.
    pub fn must_keep<'a>(
        &'a self,
        principal: &'a Principal,
        object: &'a Resource,
        context: &'a Context,
    ) -> BoxFuture<'a, Result<bool, Denied>> {
        Box::pin(async move {
            let request = Request::new(principal, Action::DeleteObject, object, context)
                .checking(Check::Filter);
            let decision = self.decide_overwriting(request, Freshness::Confirmed).await;
            Ok(!is_allowed(decision)?)
        })
    }

    /// Asks whether `principal` may write another object over one that is there.
    pub fn authorize_overwriting<'a>(
        &'a self,
        principal: &'a Principal,
        object: &'a Resource,
        context: &'a Context,
    ) -> BoxFuture<'a, Result<(), Denied>> {
        Box::pin(async move {
            let request = Request::new(principal, Action::DeleteObject, object, context);
            let decision = self.decide_overwriting(request, Freshness::Linearizable).await;
            noted(decision, Request { action: Action::PutObject, ..request })
        })
    }

    /// Decides a request to delete an object if it is a file of a table. Any other may be overwritten.
    async fn decide_overwriting(
        &self,
        request: Request<'_>,
        freshness: Freshness,
    ) -> Result<(), Denied> {
        let view = self.metadata.control(freshness).await;
        let view =
            view.map_err(|_| Denied::unavailable("table metadata is temporarily unavailable"))?;
        let location = Location::find(&view, request.resource, request.context);
        let location =
            location.map_err(|_| Denied::unavailable("failed to read table metadata"))?;
        let is_table_file =
            matches!(location, Location::Table(table) if table.owns(request.resource));
        if is_table_file && !is_allowed(self.decide(request).await)? {
            Err(Denied::of_table())
        } else {
            Ok(())
        }
    }
}
