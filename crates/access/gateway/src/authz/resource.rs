//! What an action is done to, and under which circumstances.

use crate::authn::principal::Principal;
use crate::http::request::Ingress;
use lakeport_iam::{EXISTING_OBJECT_TAG, EvalContext, REQUEST_OBJECT_TAG};
use lakeport_metadata::control::{TableLocations, fold_name};
use lakeport_proto::control::{EntryKind, EntryRow};
use std::net::IpAddr;
use std::sync::Arc;
use uuid::Uuid;

pub(super) const S3_ARN: &str = "arn:aws:s3:::";
pub(super) const SHARE_ARN: &str = "arn:lakeport:sharing:::share/";
pub(super) const RECIPIENT_ARN: &str = "arn:lakeport:sharing:::recipient/";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Resource {
    /// The list of buckets, the server itself.
    Server,
    Bucket(String),
    /// An object, or all below a prefix when a listing names one.
    Object {
        bucket: String,
        key: String,
    },
    /// Every object whose key begins with a prefix, whether or not it exists yet. It is allowed only if all of them are, and
    /// a Deny that overlaps it wins.
    Folder {
        bucket: String,
        /// Ends in a slash; empty for the whole bucket.
        prefix: String,
    },
    /// A share, by its immutable id.
    Share(Uuid),
    /// A share as administrators name it, whether or not it exists.
    NamedShare(String),
    /// At least one share. It admits a request for a list, which must then be filtered by [`Self::NamedShare`].
    SomeShare,
    /// A recipient, whether or not it exists.
    NamedRecipient(String),
    /// At least one recipient; as [`Self::SomeShare`].
    SomeRecipient,
    /// Something whose ARN begins with this, under some condition. It tells what is worth offering, and admits no request.
    SomeBelow(String),
    Warehouses,
    /// A warehouse, its namespaces, and the making and listing of what is in them. The context says
    /// which namespace, and which name something is to get.
    Warehouse(String),
    /// A table that is there, or none: one that is asked for and does not exist has the nil id, so that
    /// who may read every table learns that this one is missing. The context says its namespace and
    /// name.
    Table {
        warehouse: String,
        /// The table's id, which it keeps when it is renamed.
        uuid: Uuid,
    },
    /// Every table that the context's namespace of a warehouse has or may get, whatever its name. It is allowed only if all
    /// of them are, and a Deny that may apply to one of them wins.
    Tables(String),
    /// A view; as for tables.
    View {
        warehouse: String,
        uuid: Uuid,
    },
    /// As [`Self::Tables`], for views.
    Views(String),
}

impl Resource {
    /// A table or view of the catalog, and `context` with its names.
    pub fn of_entry(warehouse: &str, row: &EntryRow, context: &Context) -> (Self, Context) {
        let warehouse = warehouse.to_owned();
        let uuid = Uuid::from_slice(&row.uuid).unwrap_or_default();
        let name = Some(row.name.clone());
        let context = Context { namespace: Some(row.levels.clone()), ..context.clone() };
        if row.kind() == EntryKind::EntryView {
            (Self::View { warehouse, uuid }, Context { view_name: name, ..context })
        } else {
            (Self::Table { warehouse, uuid }, Context { table_name: name, ..context })
        }
    }

    /// The files of a table: one resource for each location, the current one first.
    pub fn of_files(locations: &TableLocations) -> Vec<Self> {
        let bucket = locations.bucket();
        let files = locations.iter().map(|(key, _)| {
            if locations.is_file(key) {
                Self::Object { bucket: bucket.to_owned(), key: key.to_owned() }
            } else {
                Self::folder(bucket, key)
            }
        });
        files.collect()
    }

    /// The folder at a key without a trailing slash; the whole bucket if it is empty.
    pub fn folder(bucket: &str, key: &str) -> Self {
        Self::Folder {
            bucket: bucket.to_owned(),
            prefix: if key.is_empty() { String::new() } else { format!("{key}/") },
        }
    }

    /// Some object whose key begins with a prefix; see [`Self::SomeBelow`].
    pub fn some_object(bucket: &str, prefix: &str) -> Self {
        Self::SomeBelow(format!("{S3_ARN}{bucket}/{prefix}"))
    }

    /// The bucket, if it is one or is in one.
    pub(crate) fn bucket(&self) -> Option<&str> {
        match self {
            Self::Bucket(bucket) | Self::Object { bucket, .. } | Self::Folder { bucket, .. } => {
                Some(bucket)
            }
            Self::SomeBelow(arn) => Some(arn.strip_prefix(S3_ARN)?.split_once('/')?.0),
            _ => None,
        }
    }

    /// The resource as policies write it.
    pub fn arn(&self) -> String {
        match self {
            Self::Server => "arn:aws:s3:::*".to_owned(),
            Self::Bucket(bucket) => format!("arn:aws:s3:::{bucket}"),
            Self::Object { bucket, key } => format!("arn:aws:s3:::{bucket}/{key}"),
            Self::Folder { bucket, prefix } => format!("arn:aws:s3:::{bucket}/{prefix}*"),
            Self::Share(id) => format!("arn:lakeport:sharing:::{id}"),
            Self::NamedShare(name) => format!("{SHARE_ARN}{}", fold_name(name)),
            Self::SomeShare => format!("{SHARE_ARN}*"),
            Self::NamedRecipient(name) => format!("{RECIPIENT_ARN}{}", fold_name(name)),
            Self::SomeRecipient => format!("{RECIPIENT_ARN}*"),
            Self::SomeBelow(arn) => format!("{arn}*"),
            Self::Warehouses => "arn:aws:s3tables:::bucket/*".to_owned(),
            Self::Warehouse(name) => format!("arn:aws:s3tables:::bucket/{name}"),
            Self::Table { warehouse, uuid } => {
                format!("arn:aws:s3tables:::bucket/{warehouse}/table/{uuid}")
            }
            Self::Tables(warehouse) => format!("arn:aws:s3tables:::bucket/{warehouse}/table/*"),
            Self::Views(warehouse) => format!("arn:aws:s3tables:::bucket/{warehouse}/view/*"),
            Self::View { warehouse, uuid } => {
                format!("arn:aws:s3tables:::bucket/{warehouse}/view/{uuid}")
            }
        }
    }

    /// The resource in the words of whoever asks for something to be done to it. Ids and places that the
    /// server has looked up are left out: they would tell that there is such a thing.
    pub(crate) fn as_requested(&self, context: &Context) -> String {
        match self {
            Self::Server => "this store".to_owned(),
            Self::Share(_) => "this share".to_owned(),
            Self::SomeShare => "any share".to_owned(),
            Self::SomeRecipient => "any recipient".to_owned(),
            Self::Object { bucket, .. } if !context.over_s3 => {
                format!("objects in arn:aws:s3:::{bucket}")
            }
            Self::Folder { bucket, .. } => format!("objects in arn:aws:s3:::{bucket}"),
            Self::Bucket(_)
            | Self::Object { .. }
            | Self::SomeBelow(_)
            | Self::Warehouses
            | Self::NamedShare(_)
            | Self::NamedRecipient(_) => self.arn(),
            Self::Warehouse(warehouse)
            | Self::Tables(warehouse)
            | Self::Views(warehouse)
            | Self::Table { warehouse, .. }
            | Self::View { warehouse, .. } => {
                let warehouse = format!("arn:aws:s3tables:::bucket/{warehouse}");
                match context.in_warehouse() {
                    Some(named) => format!("{named} in {warehouse}"),
                    None => warehouse,
                }
            }
        }
    }
}

/// What an S3 request asks for, as conditions see it.
#[derive(Clone, Debug, Default)]
pub struct RequestKeys {
    /// Condition keys such as `s3:x-amz-acl`, with their values. A value with several spellings is listed once for each.
    pub values: Vec<(&'static str, String)>,
    /// The tags that it sets.
    pub tags: Vec<(String, String)>,
    /// Whether it may set any tags, as a copy does that keeps those of its source.
    pub has_unknown_tags: bool,
}

/// The condition keys in which the requests of one identity for one object can differ.
const CIRCUMSTANCES: [&str; 18] = [
    "aws:SourceIp",
    "aws:SecureTransport",
    "aws:Referer",
    "aws:UserAgent",
    EXISTING_OBJECT_TAG,
    REQUEST_OBJECT_TAG,
    "s3:RequestObjectTagKeys",
    "s3:object-lock-legal-hold",
    "s3:object-lock-mode",
    "s3:object-lock-remaining-retention-days",
    "s3:object-lock-retain-until-date",
    "s3:x-amz-acl",
    "s3:x-amz-copy-source",
    "s3:x-amz-metadata-directive",
    "s3:x-amz-server-side-encryption",
    "s3:x-amz-server-side-encryption-aws-kms-key-id",
    "s3:x-amz-server-side-encryption-customer-algorithm",
    "s3:x-amz-storage-class",
];
/// The condition keys that tell the members of a group, or the users of an identity provider, apart.
const OF_MEMBER: [&str; 3] = ["aws:username", "ldap:user", "ldap:username"];
const OF_TOKEN: [&str; 2] = ["jwt:sub", "jwt:preferred_username"];

/// How many requests a context stands for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Breadth {
    #[default]
    One,
    /// One for each name that a table or view of the namespace may have. All must be allowed.
    EveryName,
    /// The same for all namespaces below that one.
    EveryNamespaceBelow,
    /// Requests from any address, with any headers, for objects with any tags. All must be allowed.
    EveryRequest,
    /// The same, of which one must be allowed, on one object of a folder. Only for reports: it must admit no request.
    SomeRequest,
}

/// What conditions may ask about, as the server knows it. Only `request` is built from headers.
#[derive(Clone, Debug, Default)]
pub struct Context {
    pub source_ip: Option<IpAddr>,
    pub secure: bool,
    pub ingress: Ingress,
    /// Whether it asks for the object itself over S3, and not for what rights to objects let somebody do
    /// elsewhere.
    pub over_s3: bool,
    /// `s3:prefix` of a listing.
    pub prefix: Option<String>,
    /// `s3:delimiter` of a listing.
    pub delimiter: Option<String>,
    /// `s3:max-keys` of a listing.
    pub max_keys: Option<u32>,
    /// `s3:VersionId` of a versioned request.
    pub version_id: Option<String>,
    /// `s3tables:namespace`: its levels from the outermost one. See [`namespace_text`].
    pub namespace: Option<Vec<String>>,
    /// `s3tables:tableName`.
    pub table_name: Option<String>,
    /// `s3tables:viewName`.
    pub view_name: Option<String>,
    /// `s3tables:registerLocation`: the metadata file that a table or view is taken in by.
    pub register_location: Option<String>,
    /// The server's time, milliseconds since the epoch.
    pub now_ms: u64,
    /// What an S3 request asks for.
    pub request: Option<Arc<RequestKeys>>,
    /// The tags of the stored object. The gateway looks them up if a policy needs them.
    pub object_tags: Vec<(String, String)>,
    pub breadth: Breadth,
}

impl Context {
    /// What it is about in a warehouse, if the request has named anything there.
    fn in_warehouse(&self) -> Option<String> {
        let levels = self.namespace.as_deref();
        let namespace = namespace_text(levels.filter(|levels| !levels.is_empty())?);
        Some(match (&self.table_name, &self.view_name) {
            (Some(table), _) => format!("table {namespace}.{table}"),
            (None, Some(view)) => format!("view {namespace}.{view}"),
            (None, None) => format!("namespace {namespace}"),
        })
    }

    /// The same for the policies of `principal`.
    pub(crate) fn of(&self, principal: &Principal) -> EvalContext {
        let mut eval = EvalContext::new();
        match principal.web_identity() {
            // As with AWS they have no user name: a folder by a user's name is none of theirs.
            Some(identity) => {
                eval.set("jwt:sub", identity.subject());
                let username = identity.username().map(str::to_owned);
                eval.set_all("jwt:preferred_username", username);
            }
            // No user can have this name, and a folder of it belongs to nobody.
            None if principal.name() == Principal::Anonymous.name() => {}
            None => {
                eval.set("aws:username", principal.name());
            }
        }
        if let Some(identity) = principal.ldap_identity() {
            eval.set_all("ldap:user", identity.dn.clone());
            eval.set("ldap:username", identity.username.clone());
        }
        for (tag, value) in &self.object_tags {
            eval.set_tag(EXISTING_OBJECT_TAG, tag, value);
        }
        if let Some(request) = &self.request {
            for (key, value) in &request.values {
                eval.add(key, value);
            }
            if request.has_unknown_tags {
                eval.set_unknown(REQUEST_OBJECT_TAG);
                eval.set_unknown("s3:RequestObjectTagKeys");
            }
            for (tag, value) in &request.tags {
                eval.set_tag(REQUEST_OBJECT_TAG, tag, value);
            }
            eval.set_all(
                "s3:RequestObjectTagKeys",
                request.tags.iter().map(|(tag, _)| tag.clone()),
            );
        }
        eval.set("aws:SecureTransport", self.secure.to_string());
        eval.set("aws:EpochTime", (self.now_ms / 1000).to_string());
        let optional = [
            ("aws:SourceIp", self.source_ip.map(|ip| ip.to_string())),
            ("s3:prefix", self.prefix.clone()),
            ("s3:delimiter", self.delimiter.clone()),
            ("s3:max-keys", self.max_keys.map(|n| n.to_string())),
            ("s3:VersionId", self.version_id.clone()),
            ("s3tables:namespace", self.namespace.as_deref().map(namespace_text)),
            ("s3tables:tableName", self.table_name.clone()),
            ("s3tables:viewName", self.view_name.clone()),
            ("s3tables:registerLocation", self.register_location.clone()),
        ];
        for (key, value) in optional {
            if let Some(value) = value {
                eval.set(key, value);
            }
        }
        self.widen(&mut eval, principal);
        eval
    }

    /// Leaves open the keys in which the requests of its breadth differ.
    fn widen(&self, eval: &mut EvalContext, principal: &Principal) {
        let open: &[&'static str] = match self.breadth {
            Breadth::One => return,
            Breadth::EveryName | Breadth::EveryNamespaceBelow => {
                &["s3tables:tableName", "s3tables:viewName"]
            }
            Breadth::EveryRequest | Breadth::SomeRequest => &CIRCUMSTANCES,
        };
        // A simulated member of a group has no name, and a simulated token no subject.
        let of_identity: &[&'static str] = match principal.web_identity() {
            Some(identity) if identity.subject().is_empty() => &OF_TOKEN,
            None if principal.name().is_empty() => &OF_MEMBER,
            _ => &[],
        };
        for key in open.iter().chain(of_identity) {
            eval.set_all(key, []).set_unknown(key);
        }
        if self.breadth == Breadth::SomeRequest {
            eval.assume_best();
        }
        if let (Breadth::EveryNamespaceBelow, Some(levels)) = (self.breadth, &self.namespace) {
            eval.set_prefix("s3tables:namespace", format!("{}.", namespace_text(levels)));
        }
    }
}

/// A namespace as policies write it: its levels with dots between them. A dot in the name of a level is
/// `%2E` and a per cent sign `%25`, so that no namespace passes for another.
pub(super) fn namespace_text(levels: &[String]) -> String {
    let levels = levels.iter();
    let levels = levels.map(|level| level.replace('%', "%25").replace('.', "%2E"));
    levels.collect::<Vec<_>>().join(".")
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn namespaces_as_policies_write_them() {
        let check = |levels: &[&str], expected: &str| {
            let levels: Vec<String> = levels.iter().map(|l| (*l).to_owned()).collect();
            assert_eq!(namespace_text(&levels), expected);
        };
        check(&["sales"], "sales");
        check(&["sales", "emea"], "sales.emea");
        check(&["sales.emea"], "sales%2Eemea");
        check(&["sales%2Eemea"], "sales%252Eemea");
    }

    #[test]
    fn resources_as_they_were_asked_for() {
        let check = |resource: &Resource, context: &Context, expected: &str| {
            assert_eq!(resource.as_requested(context), expected);
        };
        let none = Context::default();
        let over_s3 = Context { over_s3: true, ..Context::default() };
        let object = Resource::Object { bucket: "lake".to_owned(), key: "a/b".to_owned() };
        check(&object, &over_s3, "arn:aws:s3:::lake/a/b");
        // The key may be the place of a table.
        check(&object, &none, "objects in arn:aws:s3:::lake");
        let named = Context {
            namespace: Some(vec!["sales".to_owned()]),
            table_name: Some("orders".to_owned()),
            ..Context::default()
        };
        let expected = "table sales.orders in arn:aws:s3tables:::bucket/lake";
        // One that is there, and one that is not.
        for uuid in [Uuid::from_u128(7), Uuid::nil()] {
            let warehouse = "lake".to_owned();
            check(&Resource::Table { warehouse, uuid }, &named, expected);
        }
        let warehouse = Resource::Warehouse("lake".to_owned());
        check(&warehouse, &none, "arn:aws:s3tables:::bucket/lake");
        check(&Resource::Share(Uuid::from_u128(7)), &none, "this share");
    }

    proptest! {
        /// Else who makes a namespace could choose a name that somebody has rights to.
        #[test]
        fn no_two_namespaces_look_alike(
            a in prop::collection::vec("[a.%25E]{1,4}", 1..4),
            b in prop::collection::vec("[a.%25E]{1,4}", 1..4),
        ) {
            prop_assert_eq!(namespace_text(&a) == namespace_text(&b), a == b);
        }
    }
}
