//! The codes. Each needs an entry in the console's `remedies.js`.

use std::collections::BTreeMap;

/// Declares `Name { parameters } => "advice",`. The parameters and the advice are optional.
macro_rules! codes {
    ($($(#[doc = $doc:literal])+ $name:ident $({ $($parameter:ident),+ })? $(=> $advice:literal)?,)+) => {
        /// The cause of an error, warning or finding, with its parameters.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Code<'a> {
            $($(#[doc = $doc])+ $name $({ $($parameter: &'a str),+ })?,)+
        }

        /// For the OpenAPI document.
        pub(crate) const DESCRIPTION: &str = concat!(
            "The cause, and in brackets its parameters. Newer servers may add codes.\n",
            $("\n- `", stringify!($name), "`", $(" (`", stringify!($($parameter),+), "`)",)? ":", $($doc,)+)+
        );

        impl Code<'_> {
            /// The name of each code, and those of its parameters.
            pub const ALL: &'static [(&'static str, &'static [&'static str])] =
                &[$((stringify!($name), &[$($(stringify!($parameter)),+)?]),)+];

            /// Its name in JSON.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$name { .. } => stringify!($name),)+
                }
            }

            /// The words for the command line that a message includes; empty if its remedy is a
            /// field of its own. Its parameters are quoted for the shell.
            #[allow(unused_variables, reason = "advice need not name every parameter")]
            pub fn advice(self) -> String {
                match self {
                    $(Self::$name $({ $($parameter),+ })? => {
                        $($(let $parameter = crate::shell_word($parameter);)+)?
                        codes!(@advice $($advice)?)
                    })+
                }
            }

            pub(crate) fn parameters(self) -> BTreeMap<String, String> {
                let pairs: &[(&str, &str)] = match self {
                    $(Self::$name $({ $($parameter),+ })? => &[$($((stringify!($parameter), $parameter)),+)?],)+
                };
                pairs.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect()
            }
        }
    };
    (@advice) => { String::new() };
    (@advice $advice:literal) => { std::fmt::format(format_args!($advice)) };
}

codes! {
    /// No policy allows the request, or one denies it.
    DeniedByPolicy,
    /// The change needs a feature level that the cluster has not reached.
    FeatureLevelTooLow
        => "upgrade all nodes, and release the hold if `lakeport admin cluster info` shows one",
    /// The error is about the item of an applied configuration at `path`, such as `shares[0]`.
    InConfiguration { path },
    /// The name of a dropped table is taken, or its namespace is gone.
    UndropNameUnavailable,

    /// The request has no bearer token.
    MissingToken,
    /// The token is invalid, and too many others from the same address were.
    TooManyInvalidTokens,
    /// The requested lifetime of a token exceeds `max`.
    LifetimeTooLong { max },
    /// The recipient has no token to rotate.
    NoTokenToRotate,
    /// The recipient may not read the share.
    ShareNotGranted { recipient, share },

    /// There is no table where the request says.
    TableNotFound,
    /// The share has no such table.
    TableNotInShare,
    /// The share has no tables.
    EmptyShare,
    /// A start version or directory access was set while history is off.
    HistoryOff,
    /// The maintenance option of a shared Delta table was set for an Iceberg table.
    MaintenanceOfDeltaOnly,
    /// The share was not published, because this table can't be read.
    TableBlocksPublishing { schema, table },
    /// The share publishes no version of the table yet.
    TableNotPublished,
    /// The table's schema no longer fits the columns or filters that it is shared with.
    TableClosed
        => "run the command that `lakeport share info ALIAS/SHARE` prints for it, which sets its \
            --columns, --mask, --row-filter or --partition-filter again",
    /// A shared view has changed, and waits for the share's owner.
    ViewChanged { schema, table }
        => "Pass `--approve-view {schema}/{table}` to `lakeport share update` to share the view \
            that has this name as it is now",
    /// The bucket of a shared table or volume was deleted.
    BucketDeleted { schema, table }
        => "Pass `--remove {schema}/{table}` to `lakeport share update`, or `--reattach \
            {schema}/{table}` to share what is there now with the same restrictions",
    /// The table is unrestricted, and its share has restricted tables.
    TableWithheld { schema, table }
        => "Pass `--table {schema}/{table} --exempt on` to `lakeport share update` to share all of it, \
            or a filter, mask or column list in place of `--exempt on`",
    /// Another Delta table is at the path of a shared one.
    TableReplaced { schema, table }
        => "Pass `--reattach {schema}/{table}` to `lakeport share update` to share that one, or \
            `--table {schema}/{table} --by-name on` to share later ones too",
    /// Some clients or all need copies of the table's files, and it is shared with `--rewrite never`.
    RewriteNeeded => "with --rewrite auto",
    /// A column can't be rewritten.
    UnreadableColumn => "leave it out with --columns",

    /// Some recipients of the share lack a property that a filter needs.
    MissingProperty { property }
        => "Set it with `lakeport recipient update ALIAS/RECIPIENT --property {property}=VALUE`",
    /// A filter needs a property or claim that this recipient lacks, or whose value does not fit.
    RecipientAttributeNeeded,
    /// A table whose filter depends on the recipient was previewed without one.
    RowsDependOnRecipient => "with `lakeport share preview ALIAS/SHARE --as RECIPIENT`",

    /// Delete protection keeps the object for this shared table.
    DeleteProtected { share, schema, table }
        => "lakeport table share update ALIAS/{share} --table {schema}/{table} \
            --delete-protection off",
    /// A published version of this shared table needs the object. No server sends it any more: the store retains such objects.
    KeptForPublishing { share, schema, table }
        => "lakeport table share update ALIAS/{share} --remove {schema}/{table}",

    /// The endpoint's host name does not resolve.
    HostNotResolved { host },
    /// The endpoint has a loopback or private address.
    EndpointNotPublic,
    /// The endpoint has no TLS.
    PlainHttp,
    /// The TLS handshake with the endpoint failed.
    TlsHandshakeFailed,
    /// The endpoint's certificate is for another host.
    CertificateNameMismatch { host },
    /// A file's URL is not an HTTP URL.
    InvalidFileUrl,
    /// File URLs lack the TLS of `endpoint`.
    PlainHttpFileUrls { endpoint },
    /// The host of the file URLs can't be reached.
    FileHostUnreachable,
    /// A check failed through a fault of the server, or because it is unavailable.
    ServerFailure,

    /// A message of an import names one of its options.
    ImportOption { option } => "--{option}",
    /// A message of an import suggests passing one of its options.
    ImportOptionSuggested { option } => "pass --{option}",
    /// An import asks a question, which this option answers, with this effect. A switch has the value `on`.
    ImportAnswer { option, value, effect },
    /// A message of an import is about the file on standard input.
    StandardInput => "standard input",
}
