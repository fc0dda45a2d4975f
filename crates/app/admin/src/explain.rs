//! Evaluates a request for somebody, without making it.

mod resource;

use crate::error::AdminError;
use crate::json::Body;
use crate::router::Admin;
use crate::routes::Routes;
use crate::table_access::target::Entry;
use crate::table_access::words::reason;
use axum::Json;
use axum::extract::State;
use lakeport_admin_api as api;
use lakeport_gateway::{
    Caller, Context, Explanation, MatchedStatement, RequestKeys, Requester, Resource, Rule,
};
use lakeport_iam::{Action, CONDITION_KEYS, Effect, REQUEST_OBJECT_TAG};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, TableLocations};
use resource::resolve;
use std::sync::Arc;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes.on(&api::EXPLAIN_ACCESS, explain)
}

async fn explain(
    State(admin): State<Admin>,
    caller: Caller,
    body: Body<api::AccessQuestion>,
) -> Result<Json<api::AccessExplanation>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    caller.authorize_also(Action::GetUser, &Resource::Server).await?;
    let question = body.parse()?;
    let action =
        Action::ALL.iter().find(|action| action.as_str().eq_ignore_ascii_case(&question.action));
    let action = *action.ok_or_else(|| {
        AdminError::invalid(format!("there is no action '{}'", question.action))
            .with_remedy("name one action, such as s3:GetObject")
    })?;
    let view = admin.control(Freshness::Linearizable).await?;
    let mut context = caller.context();
    context.over_s3 = action.as_str().starts_with("s3:");
    let asked = Box::pin(resolve(&admin, &view, action, &question.resource, &mut context)).await?;
    if let Resource::Bucket(bucket)
    | Resource::Object { bucket, .. }
    | Resource::Folder { bucket, .. } = &asked.resource
    {
        caller.authorize_also(Action::GetBucketPolicy, &Resource::Bucket(bucket.clone())).await?;
    }
    let requester = match question.user.as_str() {
        "root" => Requester::Root,
        "anonymous" => Requester::Anonymous,
        name => Requester::named(&view, name)?
            .ok_or_else(|| AdminError::no_such("NoSuchUser", "user", name))?,
    };
    let mut keys = RequestKeys::default();
    for pair in &question.context {
        set(&mut context, &mut keys, pair).ok_or_else(|| {
            AdminError::invalid(format!("'{pair}' can't be part of the context"))
                .with_remedy("write KEY=VALUE with a condition key of the request, such as aws:SourceIp=10.0.0.1")
        })?;
    }
    context.request = Some(Arc::new(keys));
    let mut found = admin.gateway.explain(&requester, action, &asked.resource, &context).await?;
    if let Some(entry) = &asked.entry {
        Box::pin(add_files(&admin, &requester, action, entry, &context, &mut found)).await?;
    }
    let approval = approval(&view, &requester, action, &found)?;
    let statements = found.statements.iter().map(|matched| statement(&view, matched));
    Ok(Json(api::AccessExplanation {
        allowed: found.denial.is_none(),
        statements: statements.collect::<Result<_, _>>()?,
        reason: found.denial.unwrap_or(approval),
        resource: asked.resource.arn(),
    }))
}

/// A permission on a table's data is used by requests for its files, so the statements about those count too.
async fn add_files(
    admin: &Admin,
    requester: &Requester,
    action: Action,
    entry: &Entry,
    context: &Context,
    found: &mut Explanation,
) -> Result<(), AdminError> {
    let on_files = match action {
        Action::GetTableData => Action::GetObject,
        Action::PutTableData => Action::PutObject,
        _ => return Ok(()),
    };
    let locations = TableLocations::of(&entry.row);
    let files = Resource::folder(locations.bucket(), locations.current());
    let context = Context { over_s3: true, namespace: None, table_name: None, ..context.clone() };
    let of_files = admin.gateway.explain(requester, on_files, &files, &context).await?;
    let arn = files.arn();
    found.denial = match (found.denial.take(), of_files.denial) {
        (None, Some(why)) => Some(format!("it takes {on_files} on all of {arn}, and {why}")),
        (Some(why), None) => {
            Some(format!("{why}; but {on_files} on the table's files, {arn}, is allowed"))
        }
        (denial, _) => {
            found.denial = denial;
            return Ok(());
        }
    };
    found.statements.extend(of_files.statements.into_iter().filter(|one| !one.is_on_table));
    found.statements.dedup();
    Ok(())
}

/// Says why a request would be allowed.
fn approval(
    view: &ControlView,
    requester: &Requester,
    action: Action,
    found: &Explanation,
) -> Result<String, AdminError> {
    let first = found.statements.iter().find(|one| one.effect == Effect::Allow);
    Ok(match (requester, first) {
        (Requester::Root, _) => "the root may do what no bucket policy denies".to_owned(),
        (Requester::AccessKey(..), _) => {
            "its owner may do it, and the key does not restrict it".to_owned()
        }
        (_, Some(first)) => {
            let rule = reason(view, &first.rule)?.text;
            let how =
                if first.is_on_table { " through the table that holds the object" } else { "" };
            format!("{rule} allows it{how}, and nothing denies it")
        }
        (_, None) if action.is_discovery() => {
            "it leads to a table or view that the user may use, and the response lists only those"
                .to_owned()
        }
        (_, None) if action.is_allowed_by_default() => "it is allowed by default".to_owned(),
        (_, None) => "the user may read a table that has added this location".to_owned(),
    })
}

fn statement(
    view: &ControlView,
    matched: &MatchedStatement,
) -> Result<api::MatchedStatement, AdminError> {
    let (policy, statement) = match &matched.rule {
        Rule::Policy { name, .. } => (Some(name.clone()), matched.statement.clone()),
        Rule::KeyPolicy => (Some("(access key)".to_owned()), matched.statement.clone()),
        Rule::BucketPolicy => (None, matched.statement.clone()),
        rule => (Some(format!("({})", reason(view, rule)?.text)), String::new()),
    };
    let effect = if matched.effect == Effect::Allow { "Allow" } else { "Deny" }.to_owned();
    Ok(api::MatchedStatement { policy, statement, effect })
}

fn set(context: &mut Context, keys: &mut RequestKeys, pair: &str) -> Option<()> {
    let (key, value) = pair.split_once('=')?;
    let text = value.to_owned();
    if let Some((kind, tag)) = key.split_once('/') {
        return kind
            .eq_ignore_ascii_case(REQUEST_OBJECT_TAG)
            .then(|| keys.tags.push((tag.to_owned(), text)));
    }
    match *CONDITION_KEYS.iter().find(|known| known.eq_ignore_ascii_case(key))? {
        "aws:SourceIp" => context.source_ip = Some(value.parse().ok()?),
        "aws:SecureTransport" => context.secure = value.parse().ok()?,
        "aws:EpochTime" => context.now_ms = value.parse::<u64>().ok()?.checked_mul(1_000)?,
        "s3:prefix" => context.prefix = Some(text),
        "s3tables:namespace" => {
            let level = |level: &str| level.replace("%2E", ".").replace("%25", "%");
            context.namespace = Some(value.split('.').map(level).collect());
        }
        "s3tables:tableName" => context.table_name = Some(text),
        "s3tables:viewName" => context.view_name = Some(text),
        "s3:VersionId" => context.version_id = Some(text),
        "aws:username"
        | "aws:CurrentTime"
        | "jwt:sub"
        | "jwt:preferred_username"
        | "s3:RequestObjectTagKeys" => return None,
        known => keys.values.push((known, text)),
    }
    Some(())
}
