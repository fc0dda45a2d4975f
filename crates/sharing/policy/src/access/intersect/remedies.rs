//! How an operator gives back what an intersection has withheld.

use lakeport_metadata::control::replicated::tag;

/// A heading, and the remedy.
pub fn describe(kind: u8, is_closed: bool) -> (&'static str, &'static str) {
    match (kind, is_closed) {
        (tag::SETTING, _) => ("Settings that keep a stricter value", "`lakeport admin config set`"),
        (tag::USER, true) => ("Disabled users", "`lakeport admin user update ALIAS/USER --enable`"),
        (tag::USER, false) => (
            "Users whose policies or groups changed",
            "`lakeport admin user update ALIAS/USER --policy POLICY` and `lakeport admin group update`",
        ),
        (tag::GROUP, _) => {
            ("Groups whose policies or state changed", "`lakeport admin group update`")
        }
        (tag::ENTRY, true) => ("Table grants that are not given", "`lakeport table grant`"),
        (tag::ENTRY, false) => ("Table grants that permit less", "`lakeport table grant`"),
        (tag::ACCESS_KEY, true) => {
            ("Disabled access keys", "`lakeport admin key update ALIAS/KEY --enable`")
        }
        (tag::ACCESS_KEY, false) => {
            ("Access keys that keep stricter limits", "`lakeport admin key update`")
        }
        (tag::POLICY, _) => {
            ("Policies that permit less", "`lakeport admin policy update` or `delete`")
        }
        (tag::IDENTITY_PROVIDER, _) => (
            "Identity providers that are disabled or admit less",
            "`lakeport admin idp openid update`",
        ),
        (tag::BUCKET_ACCESS, _) => (
            "Buckets that keep a stricter policy or public access block",
            "PutBucketPolicy, PutPublicAccessBlock or their Delete requests",
        ),
        (tag::SCHEMA, true) => (
            "Schemas that no longer follow their namespace or prefix",
            "`lakeport share update ALIAS/SHARE --add`, with their restrictions",
        ),
        (tag::TABLE, true) => (
            "Closed tables and volumes",
            "`lakeport share update ALIAS/SHARE --reattach SCHEMA/NAME`",
        ),
        (tag::SHARE | tag::SCHEMA | tag::TABLE, _) => {
            ("Shares and tables that keep stricter options", "`lakeport share update`")
        }
        (tag::PUBLICATION, _) => {
            ("Tables without their last publication", "`lakeport share publish ALIAS/SHARE`")
        }
        (tag::RECIPIENT, true) => {
            ("Suspended recipients", "`lakeport recipient resume ALIAS/RECIPIENT`")
        }
        (tag::RECIPIENT, false) => {
            ("Recipients with fewer properties or addresses", "`lakeport recipient update`")
        }
        (tag::GRANT, _) => {
            ("Shares that are not granted", "`lakeport recipient grant ALIAS/RECIPIENT SHARE`")
        }
        (tag::TOKEN, _) => (
            "Tokens that count as expired or admit less",
            "`lakeport recipient token create` or `lakeport share token create`",
        ),
        _ => ("Other changes", "the commands that made them"),
    }
}
