//! The statements of a bucket's policy that bind the server's own writes.
//!
//! The server is no user and sends no request. So a Deny binds it only if it is about everybody, and its conditions ask
//! for nothing but encryption and the time. Others, such as those on addresses, TLS or user names, are about clients.

use super::{BucketPolicy, Effect, Statement};
use crate::action::Names;
use crate::condition::Condition;
use crate::context::EvalContext;
use crate::pattern::Verdict;

impl BucketPolicy {
    fn binding_server(&self) -> impl Iterator<Item = &Statement> {
        let statements = self.about(None).flat_map(|policy| &policy.statements);
        statements.filter(|statement| {
            statement.effect == Effect::Deny
                && statement.conditions.iter().all(Condition::binds_server)
        })
    }

    /// The `Sid` of the first statement that denies the server an action. One whose resource has a variable of the
    /// requester does not.
    pub fn denies_server(
        &self,
        action: &str,
        resource: &str,
        context: &EvalContext,
    ) -> Option<&str> {
        let action = Names::of(action);
        let mut statements = self.binding_server();
        let denial = statements.find(|s| s.verdict(action, resource, context) == Verdict::Yes)?;
        Some(denial.sid.as_deref().unwrap_or_default())
    }

    /// The KMS key IDs that those statements name without a wildcard.
    pub fn kms_keys(&self) -> impl Iterator<Item = &str> {
        let conditions = self.binding_server().flat_map(|s| &s.conditions);
        conditions.flat_map(Condition::kms_keys)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn policy(rest: &str) -> BucketPolicy {
        let document = format!(
            r#"{{"Version":"2012-10-17","Statement":[{{"Effect":"Deny","Action":"s3:PutObject",{rest}}}]}}"#
        );
        BucketPolicy::parse(&document, "lake").unwrap()
    }

    #[test]
    fn only_rules_about_the_object_bind_the_server() {
        let all = r#""Principal":"*","Resource":"arn:aws:s3:::lake/*""#;
        let when = |condition: &str| format!(r#"{all},"Condition":{{{condition}}}"#);
        let unencrypted = r#""Null":{"s3:x-amz-server-side-encryption":"true"}"#;
        for (rest, binds) in [
            (all.to_owned(), true),
            (when(unencrypted), true),
            (all.replace("lake/*", "lake/other/*"), false),
            (all.replace(r#""*""#, r#"{"AWS":"ann"}"#), false),
            (
                r#""Principal":"*","NotResource":"arn:aws:s3:::lake/${aws:username}/*""#.to_owned(),
                false,
            ),
            (when(r#""StringNotEquals":{"aws:username":"etl"}"#), false),
            (when(r#""Bool":{"aws:SecureTransport":"false"}"#), false),
            (when(r#""NotIpAddress":{"aws:SourceIp":"10.0.0.0/8"}"#), false),
        ] {
            let policy = policy(&rest);
            let denial =
                policy.denies_server("s3:PutObject", "arn:aws:s3:::lake/t/a", &EvalContext::new());
            assert_eq!(denial, binds.then_some("#1"), "{rest}");
        }
    }

    #[test]
    fn the_keys_that_a_policy_demands_are_known() {
        let policy = policy(
            r#""Principal":"*","Resource":"arn:aws:s3:::lake/*",
            "Condition":{"StringNotLike":{"s3:x-amz-server-side-encryption-aws-kms-key-id":["finance","hr-*"]}}"#,
        );
        assert_eq!(policy.kms_keys().collect::<Vec<_>>(), ["finance"]);
    }
}
