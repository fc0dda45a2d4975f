//! A share keeps serving when its owner loses access, so that is reported.

use crate::error::AdminError;
use crate::share_access::may_read_share;
use lakeport_diagnostics::{Advice, Warning};
use lakeport_gateway::{Caller, Requester};
use lakeport_metadata::control::{ControlView, Share};
use lakeport_types::{ErrorClass, HasClass};

/// `None` for a user of an identity provider, whose permissions are known only from a token.
pub(super) fn name_of(caller: &Caller) -> Option<String> {
    caller.principal.web_identity().is_none().then(|| caller.principal.name())
}

/// Policy conditions are evaluated for the caller's own request.
pub(super) async fn warning(
    caller: &Caller,
    view: &ControlView,
    share: &Share,
) -> Result<Option<Warning>, AdminError> {
    let Share { name, owner, .. } = share;
    if matches!(owner.as_str(), "" | "root") {
        return Ok(None);
    }
    let what = match view.user(owner)? {
        None => "was removed",
        Some(user) if !user.is_active() => "is disabled",
        Some(user) => {
            match may_read_share(&caller.simulating(view, &Requester::User(user))?, view, share)
                .await
            {
                Err(error) if error.class() == ErrorClass::Forbidden => {
                    "may no longer read all of it"
                }
                allowed => return allowed.map(|()| None),
            }
        }
    };
    Ok(Some(Warning::new(
        Advice::ShareOwnerChanged,
        format!(
            "the owner of share '{name}', {owner}, {what}, and recipients still read it. Remove it, or take it over with \
         `lakeport share update ALIAS/{} --adopt`",
            lakeport_diagnostics::shell_word(name)
        ),
    )))
}
