//! A share as its recipients get it.

use super::find_table;
use super::view::some_of;
use crate::error::{AdminError, of_storage};
use crate::json::Body;
use crate::recipients;
use crate::router::Admin;
use crate::share_access::{authorize_on_share, may_read_allowed, may_read_table};
use crate::tables::{PREVIEW_ROWS, preview_view};
use axum::Json;
use axum::extract::{Path, State};
use lakeport_admin_api::{PreviewRequest, ShareView, TablePreview};
use lakeport_diagnostics::{Advice, Code, Diagnostic, Warning, shell_word};
use lakeport_gateway::{Attributes, Caller, Resource, audit};
use lakeport_iam::Action;
use lakeport_metadata::control::{ControlView, Share, ViewState};
use lakeport_table_read::Error as TableError;
use std::collections::BTreeMap;

const DEFAULT_ROWS: usize = 10;

pub(super) async fn preview(
    State(admin): State<Admin>,
    caller: Caller,
    Path((share, schema, name)): Path<(String, String, String)>,
    body: Body<PreviewRequest>,
) -> Result<Json<TablePreview>, AdminError> {
    authorize_on_share(&caller, &share).await?;
    let request = body.parse_or_default()?;
    let full_name = format!("{schema}.{name}");
    let n_rows = request.rows.unwrap_or(DEFAULT_ROWS);
    if n_rows > PREVIEW_ROWS {
        return Err(AdminError::invalid(format!("a preview has at most {PREVIEW_ROWS} rows")));
    }
    audit::detail(&format_args!(
        "preview={full_name} recipient={}",
        request.recipient.as_deref().unwrap_or("-")
    ));
    let (view, share) = admin.settled_share(&share).await?;
    let table = find_table(&view, &share, &schema, &name)?;
    may_read_table(&caller, &view, &full_name, &table.source).await?;
    may_read_allowed(&caller, &full_name, &table.options).await?;
    if let Some(why) = super::state::refusal(&view, Some(&share), &table)? {
        let why = format!("table '{full_name}': {why}");
        return Err(AdminError::invalid(why));
    }
    if view.view_state(&table)? == ViewState::Outdated {
        return Err(AdminError::unavailable("the view's new definition has not been read yet"));
    }
    let attributes = attributes_of(&caller, &view, &share, request).await?;
    audit::source_read(audit::Through::Preview, &view, &table.source);
    let read = async {
        let table = admin.sharing.tables.resolve(&view, share.id, table, &attributes).await?;
        admin.sharing.previews.preview_as(&table, n_rows).await
    };
    let rows = read.await.map_err(|error| match error {
        TableError::Parameter { name, problem } => {
            AdminError::invalid(format!("the recipient is refused, because its {name} {problem}")).with_remedy(
                "name it with --as, and set properties with `lakeport recipient update ALIAS/RECIPIENT --property \
                 NAME=VALUE`; give a preview its claims with --claim",
            )
            .with_code(Code::RecipientAttributeNeeded)
        }
        error => of_storage(error),
    });
    Ok(Json(preview_view(rows.map_err(|error| error.about(&format!("table '{full_name}'")))?)))
}

async fn attributes_of(
    caller: &Caller,
    view: &ControlView,
    share: &Share,
    request: PreviewRequest,
) -> Result<Attributes, AdminError> {
    let claims = request.claims.into_iter().map(|(name, values)| (name, values.into()));
    let mut attributes = Attributes { claims: claims.collect(), ..Attributes::default() };
    if let Some(name) = request.recipient {
        caller
            .authorize_also(
                Action::DeltaSharingGetRecipient,
                &Resource::NamedRecipient(name.clone()),
            )
            .await?;
        let recipient = recipients::find(view, &name)?;
        if !view.is_granted(recipient.id, share.id)? {
            let error = AdminError::invalid(format!(
                "recipient '{name}' can't read share '{}'",
                share.name
            ));
            let recipient = &name;
            let share = &share.name;
            let remedy = format!(
                "`lakeport recipient grant ALIAS/{} {}` allows it",
                shell_word(recipient),
                shell_word(share)
            );
            return Err(error
                .with_remedy(remedy)
                .with_code(Code::ShareNotGranted { recipient, share }));
        }
        attributes.properties = recipient.properties;
    }
    Ok(attributes)
}

/// Names the recipients that lack a property which a filter of the share needs, as far as the caller may see them.
pub(super) async fn warn_of_missing_properties(
    caller: &Caller,
    view: &ControlView,
    share: &Share,
    response: &mut ShareView,
) -> Result<(), AdminError> {
    let mut lacking: BTreeMap<String, Vec<String>> =
        response.required_properties.iter().map(|name| (name.clone(), Vec::new())).collect();
    if lacking.is_empty() {
        return Ok(());
    }
    for id in view.recipients_of_share(share.id, None, usize::MAX)? {
        let Some(recipient) = view.recipient(id)? else {
            continue;
        };
        let name = match recipient.name {
            None => "a token of the share".to_owned(),
            Some(name)
                if caller
                    .allows_also(
                        Action::DeltaSharingGetRecipient,
                        &Resource::NamedRecipient(name.clone()),
                    )
                    .await? =>
            {
                name
            }
            Some(_) => "another recipient".to_owned(),
        };
        for (_, names) in
            lacking.iter_mut().filter(|(property, _)| !recipient.properties.contains_key(*property))
        {
            names.push(name.clone());
        }
    }
    lacking.retain(|_, names| !names.is_empty());
    for (property, names) in &lacking {
        let code = Code::MissingProperty { property };
        response.warnings.push(Warning::new(
            Advice::ClientCannotRead,
            format!(
                "{}: refused by filters that need the property '{property}'. {}",
                some_of(names),
                code.advice()
            ),
        ));
        response.diagnostics.push(Diagnostic::inline(code));
    }
    Ok(())
}
