//! Whether what is written may take the place of another object.
//!
//! A file of a table is as lost when another one is written over it as when it is deleted, so it takes the same
//! rights. Those to write there are asked for as always, and are enough where nothing lies yet, and for what is none of
//! the table's own files.

use crate::authn::principal::Principal;
use crate::authz::authorize::{Denied, decide, noted};
use crate::authz::resource::{Context, Resource};
use crate::authz::table_rights::{Holder, Place};
use crate::gateway::Gateway;
use futures::future::BoxFuture;
use lakeport_iam::Action;
use lakeport_metadata::Freshness;

impl Gateway {
    /// Whether an object has to stay as it is, should there be one, when `principal` writes to its key: it would
    /// be a file of a table, and they may not delete it. A yes has to be asked for at its source, by
    /// [`Self::authorize_overwriting`], once it matters.
    ///
    /// # Errors
    /// [`Denied`] when tables can't be looked up now.
    pub fn must_keep<'a>(
        &'a self,
        principal: &'a Principal,
        object: &'a Resource,
        context: &'a Context,
    ) -> BoxFuture<'a, Result<bool, Denied>> {
        Box::pin(async move {
            let confirmed = Freshness::Confirmed;
            match self
                .rule_overwriting(principal, object, context, confirmed)
                .await
            {
                Err(denied) if denied.is_unavailable => Err(denied),
                decided => Ok(decided.is_err()),
            }
        })
    }

    /// Asks whether `principal` may write another object over one that is there.
    ///
    /// # Errors
    /// [`Denied`] when it is a file of a table that they may not delete.
    pub fn authorize_overwriting<'a>(
        &'a self,
        principal: &'a Principal,
        object: &'a Resource,
        context: &'a Context,
    ) -> BoxFuture<'a, Result<(), Denied>> {
        Box::pin(async move {
            let newest = Freshness::Linearizable;
            let decision = self
                .rule_overwriting(principal, object, context, newest)
                .await;
            noted(decision, principal, Action::PutObject, object, context)
        })
    }

    async fn rule_overwriting(
        &self,
        principal: &Principal,
        object: &Resource,
        context: &Context,
        freshness: Freshness,
    ) -> Result<(), Denied> {
        let view = self.metadata.control(freshness).await;
        let view =
            view.map_err(|_| Denied::unavailable("table metadata is temporarily unavailable"))?;
        let place = Place::find(&view, object, context);
        let place = place.map_err(|_| Denied::unavailable("failed to read table metadata"))?;
        let Place::Table(table) = place else {
            return Ok(());
        };
        if !table.owns(object) {
            return Ok(());
        }
        let holder = Holder::Table(&table);
        match decide(principal, Action::DeleteObject, object, context, holder) {
            Ok(Ok(())) => Ok(()),
            _ => Err(Denied::of_table()),
        }
    }
}
