//! Who may manage a recipient. Its settings and tokens affect all its shares, so a change needs the route's permission on
//! each of them: an administrator of some shares can't reach others through a recipient.

use crate::error::AdminError;
use lakeport_gateway::{Caller, Resource};
use lakeport_iam::Action;
use lakeport_metadata::control::{ControlView, Share};
use lakeport_types::ErrorClass;
use uuid::Uuid;

pub(crate) fn granted_shares(
    view: &ControlView,
    recipient: Uuid,
) -> Result<Vec<Share>, AdminError> {
    let mut shares = Vec::new();
    for id in view.shares_of_recipient(recipient, None, usize::MAX)? {
        shares.extend(view.share_by_id(id)?);
    }
    Ok(shares)
}

/// Checks a permission on each share. A denial names none: the caller may not know them.
pub(crate) async fn authorize_shares(
    caller: &Caller,
    action: Action,
    shares: &[Share],
) -> Result<(), AdminError> {
    for share in shares {
        let resource = Resource::NamedShare(share.name.clone());
        if let Err(denied) = caller.authorize_also(action, &resource).await {
            if denied.is_unavailable {
                return Err(denied.into());
            }
            let message =
                format!("you are not allowed to perform {action} on every share of this recipient");
            let error = AdminError::new(ErrorClass::Forbidden, "AccessDenied", message);
            return Err(error.with_remedy(
                "ask an administrator of all its shares, or create a separate recipient for yours",
            ));
        }
    }
    Ok(())
}
