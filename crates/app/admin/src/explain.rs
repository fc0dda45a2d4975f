//! Evaluates a request for somebody, without making it.

use crate::error::AdminError;
use crate::json::Body;
use crate::router::Admin;
use crate::routes::Routes;
use axum::Json;
use axum::extract::State;
use lakeport_admin_api as api;
use lakeport_gateway::{Caller, Context, RequestKeys, Requester, Resource};
use lakeport_iam::{Action, CONDITION_KEYS, Effect, REQUEST_OBJECT_TAG};
use lakeport_metadata::Freshness;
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
    let resource = resource(&question.resource)?;
    if let Resource::Bucket(bucket) | Resource::Object { bucket, .. } = &resource {
        caller.authorize_also(Action::GetBucketPolicy, &Resource::Bucket(bucket.clone())).await?;
    }
    let requester = match question.user.as_str() {
        "root" => Requester::Root,
        "anonymous" => Requester::Anonymous,
        name => {
            let view = admin.control(Freshness::Linearizable).await?;
            Requester::named(&view, name)?
                .ok_or_else(|| AdminError::no_such("NoSuchUser", "user", name))?
        }
    };
    let mut context = caller.context();
    context.over_s3 = action.as_str().starts_with("s3:");
    let mut keys = RequestKeys::default();
    for pair in &question.context {
        set(&mut context, &mut keys, pair).ok_or_else(|| {
            AdminError::invalid(format!("'{pair}' can't be part of the context"))
                .with_remedy("write KEY=VALUE with a condition key of the request, such as aws:SourceIp=10.0.0.1")
        })?;
    }
    context.request = Some(Arc::new(keys));
    let explanation = admin.gateway.explain(&requester, action, &resource, &context).await?;
    let approval = match requester {
        Requester::Root => "the root may do what no bucket policy denies",
        Requester::AccessKey(..) => "its owner may do it, and the key does not restrict it",
        _ if explanation.statements.is_empty() => {
            "it is allowed by default, or by a permission on the table that holds the object"
        }
        _ => "a policy allows it, and none denies it",
    };
    let statements = explanation.statements.into_iter().map(|matched| api::MatchedStatement {
        policy: matched.policy,
        statement: matched.statement,
        effect: if matched.effect == Effect::Allow { "Allow" } else { "Deny" }.to_owned(),
    });
    Ok(Json(api::AccessExplanation {
        allowed: explanation.denial.is_none(),
        reason: explanation.denial.unwrap_or_else(|| approval.to_owned()),
        resource: resource.arn(),
        statements: statements.collect(),
    }))
}

fn resource(text: &str) -> Result<Resource, AdminError> {
    let path =
        text.strip_prefix("arn:aws:s3:::").or_else(|| text.strip_prefix("s3://")).unwrap_or(text);
    Ok(match path.split_once('/') {
        None if matches!(path, "" | "*") => Resource::Server,
        Some(("arn:lakeport:sharing:::share", name)) => Resource::NamedShare(name.to_owned()),
        Some(("arn:lakeport:sharing:::recipient", name)) => {
            Resource::NamedRecipient(name.to_owned())
        }
        Some(("arn:aws:s3tables:::bucket", path)) => {
            match path.split('/').collect::<Vec<_>>()[..] {
                [warehouse] => Resource::Warehouse(warehouse.to_owned()),
                [warehouse, "table", id] if let Ok(uuid) = id.parse() => {
                    Resource::Table { warehouse: warehouse.to_owned(), uuid }
                }
                [warehouse, "view", id] if let Ok(uuid) = id.parse() => {
                    Resource::View { warehouse: warehouse.to_owned(), uuid }
                }
                _ => {
                    return Err(AdminError::invalid(
                        "a table is arn:aws:s3tables:::bucket/WAREHOUSE/table/UUID",
                    ));
                }
            }
        }
        _ if path.starts_with("arn:") => {
            return Err(AdminError::invalid(format!("'{text}' is not the ARN of a resource")));
        }
        None => Resource::Bucket(path.to_owned()),
        Some((bucket, "")) => Resource::Bucket(bucket.to_owned()),
        Some((bucket, key)) => Resource::Object { bucket: bucket.to_owned(), key: key.to_owned() },
    })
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
