//! What is asked for.

use super::answer::StsError;
use lakeport_types::Secret;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration;
use url::form_urlencoded;

/// The only version there ever was.
const VERSION: &str = "2011-06-15";

/// Asks for credentials for whom a token names.
pub(super) const WEB_IDENTITY: &str = "AssumeRoleWithWebIdentity";
/// MinIO's action for users of an LDAP directory.
pub(super) const LDAP_IDENTITY: &str = "AssumeRoleWithLDAPIdentity";

/// Parameters of AssumeRole that say nothing here: there are no roles, nobody else's trust is asked
/// for, and the name of a session is for the caller's own records.
const WITHOUT_MEANING: [&str; 3] = ["RoleArn", "RoleSessionName", "ExternalId"];

/// For whom temporary credentials are asked.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Holder {
    /// Whoever has signed the request.
    Caller,
    /// Whom an identity provider names. Nobody signs.
    WebIdentity { token: Secret<String>, role_arn: Option<String> },
    /// Whoever knows the password. The name is secret too, since people mix the two up.
    Ldap { username: Secret<String>, password: Secret<String> },
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct AssumeRole {
    pub(super) holder: Holder,
    pub(super) ttl: Option<Duration>,
    /// What the session may do of what its holder may do.
    pub(super) policy: Option<String>,
}

/// Whether a form asks for `GetCallerIdentity`, which has no parameters.
pub(super) fn asks_for_identity(form: &[u8]) -> bool {
    let mut fields: Vec<_> = form_urlencoded::parse(form).collect();
    fields.sort();
    let fields = fields.iter().map(|(name, value)| (&**name, &**value));
    fields.eq([("Action", "GetCallerIdentity"), ("Version", VERSION)])
}

impl AssumeRole {
    /// Reads a form strictly: a parameter that would narrow the session, and is not known, must not be
    /// passed over.
    pub(super) fn read(form: &[u8]) -> Result<Self, StsError> {
        let mut fields = BTreeMap::new();
        for (name, value) in form_urlencoded::parse(form) {
            if fields.insert(name, value).is_some() {
                return Err(StsError::invalid("a parameter is repeated"));
            }
        }
        let action = fields.remove("Action").unwrap_or_default();
        let version = fields.remove("Version");
        if version.as_deref() != Some(VERSION) {
            return Err(StsError::unknown_action(&action));
        }
        let holder = match action.as_ref() {
            "AssumeRole" => Holder::Caller,
            WEB_IDENTITY => web_identity(&mut fields)?,
            LDAP_IDENTITY => ldap_identity(&mut fields)?,
            _ => return Err(StsError::unknown_action(&action)),
        };
        let mut requested = Self { holder, ttl: None, policy: None };
        for (name, value) in fields {
            match name.as_ref() {
                "DurationSeconds" => requested.ttl = Some(ttl(&value)?),
                "Policy" if value.is_empty() => {}
                "Policy" => requested.policy = Some(Cow::into_owned(value)),
                name if WITHOUT_MEANING.contains(&name) => {}
                // The name may be the rest of a password with an ampersand.
                _ if action == LDAP_IDENTITY => {
                    let message =
                        "a parameter is not supported, or LDAPPassword is not URL-encoded";
                    return Err(StsError::invalid(message));
                }
                name => return Err(StsError::not_offered(name)),
            }
        }
        Ok(requested)
    }
}

fn web_identity(fields: &mut BTreeMap<Cow<'_, str>, Cow<'_, str>>) -> Result<Holder, StsError> {
    let mut take = |name: &str| {
        let value = fields.remove(name).map(Cow::into_owned);
        value.filter(|value| !value.is_empty())
    };
    // AWS has it for tokens that are none of OpenID Connect.
    if take("ProviderId").is_some() {
        return Err(StsError::not_offered("ProviderId"));
    }
    let token = take("WebIdentityToken");
    let token = token.ok_or_else(|| StsError::invalid("WebIdentityToken is missing"))?;
    Ok(Holder::WebIdentity { token: Secret::new(token), role_arn: take("RoleArn") })
}

fn ldap_identity(fields: &mut BTreeMap<Cow<'_, str>, Cow<'_, str>>) -> Result<Holder, StsError> {
    // It only labels a session for a call of MinIO's that Lakeport does not have.
    fields.remove("TokenRevokeType");
    let mut take = |name: &str| {
        let value = fields.remove(name).map(Cow::into_owned).filter(|value| !value.is_empty());
        value
            .map(Secret::new)
            .ok_or_else(|| StsError::invalid(&format!("{name} is missing or empty")))
    };
    Ok(Holder::Ldap { username: take("LDAPUsername")?, password: take("LDAPPassword")? })
}

fn ttl(text: &str) -> Result<Duration, StsError> {
    let seconds = text.parse().ok().map(Duration::from_secs);
    seconds.ok_or_else(|| StsError::invalid("DurationSeconds is not a number"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ASSUME: &str = "Action=AssumeRole&Version=2011-06-15";
    const WEB: &str = "Action=AssumeRoleWithWebIdentity&Version=2011-06-15";

    fn read(form: &str) -> AssumeRole {
        AssumeRole::read(form.as_bytes()).unwrap()
    }

    fn code(form: &str) -> &'static str {
        AssumeRole::read(form.as_bytes()).unwrap_err().code()
    }

    #[test]
    fn what_clients_send() {
        let plain = || AssumeRole { holder: Holder::Caller, ttl: None, policy: None };
        assert_eq!(read(ASSUME), plain());
        let named = "&RoleArn=arn%3Aaws%3Aiam%3A%3A1%3Arole%2Fx&RoleSessionName=a&Policy=";
        assert_eq!(read(&format!("{ASSUME}{named}")), plain());
        let requested = read(&format!("{ASSUME}&DurationSeconds=900&Policy=%7B%22a%22%3A+1%7D"));
        assert_eq!(requested.ttl, Some(Duration::from_secs(900)));
        assert_eq!(requested.policy.as_deref(), Some(r#"{"a": 1}"#));
    }

    #[test]
    fn a_token_of_an_identity_provider() {
        let holder = |role_arn: Option<&str>| Holder::WebIdentity {
            token: Secret::new("a.b.c".to_owned()),
            role_arn: role_arn.map(str::to_owned),
        };
        let requested = read(&format!("{WEB}&WebIdentityToken=a.b.c&DurationSeconds=900"));
        assert_eq!(requested.holder, holder(None));
        assert_eq!(requested.ttl, Some(Duration::from_secs(900)));
        let named = "&WebIdentityToken=a.b.c&RoleArn=arn%3Ax&RoleSessionName=a&ProviderId=";
        assert_eq!(read(&format!("{WEB}{named}")).holder, holder(Some("arn:x")));
        assert_eq!(code(WEB), "ValidationError");
        let google = format!("{WEB}&WebIdentityToken=x&ProviderId=accounts.google.com");
        assert_eq!(code(&google), "ValidationError");
    }

    /// A managed policy that is passed over would leave the session with everything.
    #[test]
    fn nothing_is_passed_over() {
        for narrowing in [
            "PolicyArns.member.1.arn=x",
            "Tags.member.1.Key=x",
            "SourceIdentity=x",
            "SerialNumber=x",
            "policy=x",
        ] {
            assert_eq!(code(&format!("{ASSUME}&{narrowing}")), "ValidationError");
            let web = format!("{WEB}&WebIdentityToken=x&{narrowing}");
            assert_eq!(code(&web), "ValidationError");
        }
        assert_eq!(code(&format!("{ASSUME}&Policy=a&Policy=b")), "ValidationError");
        assert_eq!(code(&format!("{ASSUME}&DurationSeconds=-1")), "ValidationError");
        assert_eq!(code(&format!("{ASSUME}&WebIdentityToken=x")), "ValidationError");
        assert_eq!(code(""), "InvalidAction");
        assert_eq!(code("Action=AssumeRole"), "InvalidAction");
        assert_eq!(code("Action=ListRoles&Version=2010-05-08"), "InvalidAction");
    }
}
