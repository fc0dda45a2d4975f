//! Named recipients: create, list, show, change, grant, revoke, remove.

pub(crate) mod access;
pub(crate) mod activation;
pub(crate) mod portal;
mod properties;
pub(crate) mod token_creators;
mod tokens;
pub(crate) mod views;

use crate::condition::retry_if_stale;
use crate::error::AdminError;
use crate::json::Body;
use crate::router::Admin;
use crate::routes::Routes;
use crate::share_access::may_read_share;
use crate::shares::consequences;
use access::{authorize_shares, granted_shares};
use axum::Json;
use axum::extract::{Path, State};
use bytes::Bytes;
use http::StatusCode;
use lakeport_admin_api::{
    self as api, RecipientChange, RecipientList, RecipientSpec, RecipientView, ShareNames,
};
use lakeport_gateway::{Caller, Resource, audit};
use lakeport_iam::{Action, Network};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::limits::{ADDRESSES_PER_RECIPIENT_MAX, GRANTS_PER_RECIPIENT_MAX};
use lakeport_metadata::control::{
    ControlView, Properties, Recipient, basis_revision, check_share_name, properties_row,
};
use lakeport_proto::control::{PutRecipient, RecipientSettings, RemoveRecipient, command};
use lakeport_settings::parse;
use uuid::Uuid;
use views::limits_row;

/// Recipients read at once for a list.
const PAGE: usize = 256;
/// How often a change is tried when others change the recipient at the same time.
const ATTEMPTS: usize = 10;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&api::CREATE_RECIPIENT, create)
        .on(&api::LIST_RECIPIENTS, list)
        .on(&api::GET_RECIPIENT, get)
        .on(&api::UPDATE_RECIPIENT, update)
        .on(&api::DELETE_RECIPIENT, remove)
        .on(&api::GRANT_SHARES, grant)
        .on(&api::REVOKE_SHARES, revoke)
        .with(tokens::routes)
}

async fn create(
    State(admin): State<Admin>,
    caller: Caller,
    body: Body<RecipientSpec>,
) -> Result<(StatusCode, Json<RecipientView>), AdminError> {
    caller.authorize(&Resource::SomeRecipient).await?;
    let spec = checked_spec(body.parse()?)?;
    let name = spec.name.clone();
    audit::detail(&format_args!("recipient={name} shares={:?}", spec.shares));
    let widens = admin.create_recipient(&caller, spec).await?;
    let created = admin.current_recipient(&caller, &name).await?;
    Ok((StatusCode::CREATED, Json(RecipientView { widens, ..created })))
}

async fn list(
    State(admin): State<Admin>,
    caller: Caller,
) -> Result<Json<RecipientList>, AdminError> {
    caller.authorize(&Resource::SomeRecipient).await?;
    let view = admin.control(Freshness::Linearizable).await?;
    let mut recipients = Vec::new();
    let mut after = None;
    let mut required = properties::RequiredProperties::new();
    loop {
        let page = view.recipients(after.as_deref(), PAGE)?;
        let Some(last) = page.last() else {
            return Ok(Json(RecipientList { recipients }));
        };
        after.clone_from(&last.name);
        for recipient in page {
            let name = recipient.name.clone().unwrap_or_default();
            if caller.allows(&Resource::NamedRecipient(name)).await? {
                let mut listed =
                    admin.recipient_in_list(&caller, &view, recipient, &mut required).await?;
                listed.tokens = Vec::new();
                recipients.push(listed);
            }
        }
        tokio::task::yield_now().await;
    }
}

async fn get(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Json<RecipientView>, AdminError> {
    let resource = Resource::NamedRecipient(name.clone());
    caller.authorize(&resource).await?;
    admin.current_recipient(&caller, &name).await.map(Json)
}

async fn update(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
    body: Body<RecipientChange>,
) -> Result<Json<RecipientView>, AdminError> {
    let resource = Resource::NamedRecipient(name.clone());
    caller.authorize(&resource).await?;
    let change = body.parse()?;
    crate::condition::require(&admin, &caller, change.based_on).await?;
    // Like filters, their values may be data.
    let recorded = RecipientChange { properties: Properties::new(), ..change.clone() };
    let detail = serde_json::to_string(&recorded).unwrap_or_default();
    audit::detail(&format_args!("recipient={name} change={detail}"));
    let widens = admin.edit_recipient(&caller, &name, &Edit::Change(&change)).await?;
    let changed = admin.current_recipient(&caller, &name).await?;
    Ok(Json(RecipientView { widens, ..changed }))
}

async fn grant(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
    body: Body<ShareNames>,
) -> Result<Json<RecipientView>, AdminError> {
    let resource = Resource::NamedRecipient(name.clone());
    caller.authorize(&resource).await?;
    let shares = named_shares(&name, &body)?;
    let view = admin.control(Freshness::Linearizable).await?;
    let recipient = find(&view, &name)?;
    shares_for(&caller, &view, &shares, Action::DeltaSharingGrantShare).await?;
    let now = admin.gateway.clock().wall();
    consequences::confirm(
        token_creators::gaining(&caller, &view, &recipient, &shares, now).await?,
    )?;
    let widens = admin.edit_recipient(&caller, &name, &Edit::Grant(&shares)).await?;
    let granted = admin.current_recipient(&caller, &name).await?;
    Ok(Json(RecipientView { widens, ..granted }))
}

/// A share's administrator can cut off any recipient, also one that they may not manage.
async fn revoke(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
    body: Body<ShareNames>,
) -> Result<Json<RecipientView>, AdminError> {
    caller.authorize(&Resource::SomeShare).await?;
    let shares = named_shares(&name, &body)?;
    admin.edit_recipient(&caller, &name, &Edit::Revoke(&shares)).await?;
    if caller.allows(&Resource::NamedRecipient(name.clone())).await? {
        return admin.current_recipient(&caller, &name).await.map(Json);
    }
    Ok(Json(RecipientView { name, ..RecipientView::default() }))
}

async fn remove(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<StatusCode, AdminError> {
    audit::detail(&format_args!("recipient={name}"));
    admin.edit_recipient(&caller, &name, &Edit::Remove).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(crate) enum Edit<'a> {
    Change(&'a RecipientChange),
    Grant(&'a [String]),
    Revoke(&'a [String]),
    Remove,
}

impl Edit<'_> {
    pub(crate) fn action(&self) -> Action {
        match self {
            Self::Change(_) => Action::DeltaSharingUpdateRecipient,
            Self::Grant(_) => Action::DeltaSharingGrantShare,
            Self::Revoke(_) => Action::DeltaSharingRevokeShare,
            Self::Remove => Action::DeltaSharingDeleteRecipient,
        }
    }
}

/// Validates a recipient, and normalises its address ranges and endpoint.
pub(crate) fn checked_spec(spec: RecipientSpec) -> Result<RecipientSpec, AdminError> {
    check_name(&spec.name)?;
    let endpoint = endpoint(spec.endpoint.as_deref().unwrap_or_default())?;
    Ok(RecipientSpec {
        allowed_addresses: address_ranges(&spec.allowed_addresses)?,
        properties: properties::changed(Properties::new(), &spec.properties)?,
        endpoint: (!endpoint.is_empty()).then_some(endpoint),
        ..spec
    })
}

/// The stored settings of a recipient from [`checked_spec`].
pub(crate) fn settings_row(spec: &RecipientSpec) -> RecipientSettings {
    RecipientSettings {
        suspended: spec.suspended.unwrap_or_default(),
        properties: properties_row(spec.properties.clone()),
        allowed_addresses: spec.allowed_addresses.clone(),
        endpoint: spec.endpoint.clone().unwrap_or_default(),
        limits: Some(limits_row(spec.limits)),
    }
}

impl Admin {
    /// Authorises and creates a recipient from [`checked_spec`]. Returns how that widens access.
    pub(crate) async fn create_recipient(
        &self,
        caller: &Caller,
        spec: RecipientSpec,
    ) -> Result<Vec<String>, AdminError> {
        let resource = Resource::NamedRecipient(spec.name.clone());
        let grant = Action::DeltaSharingGrantShare;
        caller.authorize_also(Action::DeltaSharingCreateRecipient, &resource).await?;
        if !spec.shares.is_empty() {
            caller.authorize_also(grant, &resource).await?;
        }
        let view = self.control(Freshness::Linearizable).await?;
        let command = command::Kind::PutRecipient(PutRecipient {
            recipient_id: bytes_of(self.new_uuid()),
            name: spec.name.clone(),
            settings: Some(settings_row(&spec)),
            description: spec.description,
            grant: shares_for(caller, &view, &spec.shares, grant).await?,
            ..PutRecipient::default()
        });
        Ok(self.propose_widening(command, &spec.name).await?.1)
    }

    /// Authorises and proposes an edit for one revision of the recipient, so that no grant can come in between. Returns how
    /// it widens access.
    pub(crate) async fn edit_recipient(
        &self,
        caller: &Caller,
        name: &str,
        edit: &Edit<'_>,
    ) -> Result<Vec<String>, AdminError> {
        if !matches!(edit, Edit::Revoke(_)) {
            let resource = Resource::NamedRecipient(name.to_owned());
            caller.authorize_also(edit.action(), &resource).await?;
        }
        let attempt = || async move {
            let view = self.control(Freshness::Linearizable).await?;
            let command = command_for(caller, &view, find(&view, name)?, edit).await?;
            self.propose_widening(command, name).await
        };
        Ok(retry_if_stale(ATTEMPTS, attempt).await?.1)
    }

    async fn current_recipient(
        &self,
        caller: &Caller,
        name: &str,
    ) -> Result<RecipientView, AdminError> {
        let view = self.control(Freshness::Linearizable).await?;
        self.recipient_view(caller, &view, find(&view, name)?).await
    }
}

async fn command_for(
    caller: &Caller,
    view: &ControlView,
    recipient: Recipient,
    edit: &Edit<'_>,
) -> Result<command::Kind, AdminError> {
    let mut settings = RecipientSettings {
        suspended: recipient.is_suspended,
        properties: properties_row(recipient.properties.clone()),
        allowed_addresses: recipient.allowed_addresses,
        endpoint: recipient.endpoint.unwrap_or_default(),
        limits: Some(recipient.limits.into()),
    };
    let mut put = PutRecipient {
        recipient_id: bytes_of(recipient.id),
        based_on_revision: recipient.revision,
        description: recipient.description,
        ..PutRecipient::default()
    };
    if matches!(edit, Edit::Change(_) | Edit::Remove) {
        authorize_shares(caller, edit.action(), &granted_shares(view, recipient.id)?).await?;
    }
    match edit {
        Edit::Remove => {
            return Ok(command::Kind::RemoveRecipient(RemoveRecipient {
                recipient_id: put.recipient_id,
                based_on: basis_revision(recipient.revision),
            }));
        }
        Edit::Grant(names) => put.grant = shares_for(caller, view, names, edit.action()).await?,
        Edit::Revoke(names) => put.revoke = shares_for(caller, view, names, edit.action()).await?,
        Edit::Change(change) => {
            if let Some(description) = &change.description {
                put.description.clone_from(description);
            }
            if let Some(ranges) = &change.allowed_addresses {
                settings.allowed_addresses = address_ranges(ranges)?;
            }
            if let Some(text) = &change.endpoint {
                settings.endpoint = endpoint(text)?;
            }
            let new = properties::changed(recipient.properties.clone(), &change.properties)?;
            // A new value opens other rows.
            if new.iter().any(|(name, values)| recipient.properties.get(name) != Some(values)) {
                for share in granted_shares(view, recipient.id)? {
                    may_read_share(caller, view, &share).await?;
                }
            }
            settings.properties = properties_row(new);
            settings.suspended = change.suspended.unwrap_or(settings.suspended);
            settings.limits = change.limits.map(limits_row).or(settings.limits);
        }
    }
    put.settings = Some(settings);
    Ok(command::Kind::PutRecipient(put))
}

/// The IDs of shares that the caller may grant or revoke. Granting also needs permission to read all their tables.
async fn shares_for(
    caller: &Caller,
    view: &ControlView,
    names: &[String],
    action: Action,
) -> Result<Vec<Bytes>, AdminError> {
    if names.len() > GRANTS_PER_RECIPIENT_MAX as usize {
        let message = format!("a recipient can have at most {GRANTS_PER_RECIPIENT_MAX} shares");
        return Err(AdminError::invalid(message));
    }
    let mut ids = Vec::with_capacity(names.len());
    for name in names {
        let resource = Resource::NamedShare(name.clone());
        caller.authorize_also(action, &resource).await?;
        let share = crate::shares::find(view, name)?;
        if action == Action::DeltaSharingGrantShare {
            may_read_share(caller, view, &share).await?;
        }
        ids.push(bytes_of(share.id));
    }
    Ok(ids)
}

fn named_shares(recipient: &str, body: &Body<ShareNames>) -> Result<Vec<String>, AdminError> {
    let shares = body.parse()?.shares;
    audit::detail(&format_args!("recipient={recipient} shares={shares:?}"));
    match shares.as_slice() {
        [] => return Err(AdminError::invalid("name at least one share")),
        [only] => audit::share(only),
        _ => {}
    }
    Ok(shares)
}

pub(crate) fn find(view: &ControlView, name: &str) -> Result<Recipient, AdminError> {
    view.recipient_by_name(name)?.ok_or_else(|| {
        AdminError::no_such("NoSuchRecipient", "recipient", name)
            .with_remedy("`lakeport recipient list ALIAS` lists the recipients")
    })
}

pub(crate) fn bytes_of(id: Uuid) -> Bytes {
    Bytes::copy_from_slice(id.as_bytes())
}

fn check_name(name: &str) -> Result<(), AdminError> {
    // No URL can have these as a path segment.
    if name == "." || name == ".." {
        return Err(AdminError::invalid("a recipient can't be named . or .."));
    }
    check_share_name(name).map_err(|e| AdminError::invalid(format!("the recipient name {e}")))
}

fn address_ranges(texts: &[String]) -> Result<Vec<String>, AdminError> {
    if texts.len() > ADDRESSES_PER_RECIPIENT_MAX {
        return Err(AdminError::invalid(format!(
            "a recipient can have at most {ADDRESSES_PER_RECIPIENT_MAX} address ranges"
        )));
    }
    let mut ranges: Vec<String> = Vec::new();
    for text in texts.iter().map(|text| text.trim()) {
        if Network::parse(text).is_none() {
            let text: String = text.chars().take(64).collect();
            return Err(AdminError::invalid(format!(
                "'{text}' is not an IP address or a CIDR range such as 203.0.113.0/24"
            )));
        }
        if !ranges.iter().any(|range| range == text) {
            ranges.push(text.to_owned());
        }
    }
    Ok(ranges)
}

fn endpoint(text: &str) -> Result<String, AdminError> {
    if text.is_empty() {
        return Ok(String::new());
    }
    parse::public_url(text).map_err(|why| {
        AdminError::invalid(format!("invalid endpoint: {why}"))
            .with_remedy("write it as https://HOST[:PORT][/PATH]")
    })
}
