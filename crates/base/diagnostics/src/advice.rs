//! The codes of warnings. `docs/reference/warnings.md` says why each predicts no harm.

macro_rules! advice {
    ($($(#[doc = $doc:literal])+ $name:ident,)+) => {
        /// The code of a [`Warning`](crate::Warning).
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Advice {
            $($(#[doc = $doc])+ $name,)+
        }

        impl Advice {
            pub const ALL: &[Self] = &[$(Self::$name,)+];

            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$name => stringify!($name),)+
                }
            }
        }
    };
}

advice! {
    // Any command.
    /// A listing or report lacks the part that the warning names.
    PartialResult,
    /// A step failed, and is tried again.
    WillRetry,
    /// The work is done, but something temporary could not be removed.
    CleanUpFailed,
    /// The binary is an unoptimised build.
    UnoptimisedBuild,

    // Administration.
    /// An environment variable of the server overrides a stored setting.
    SettingOverridden,
    /// A policy allows less than it would in MinIO.
    ListingNotAllowed,
    /// A Deny, or a disabled user or group, keeps a new grant from working.
    GrantWithoutEffect,
    /// After a revocation, a policy or another grant still allows access.
    AccessRemains,
    /// The LDAP configuration has `server_insecure` or `tls_skip_verify` on.
    InsecureDirectory,
    /// Audit records of the period were dropped or have expired, or a node or sink is behind.
    AuditGap,
    /// A recipient's client has a setting that makes its reads slow.
    SlowClient,
    /// Objects that still exist are below the path of an erasure.
    NotErased,
    /// A speed test waits for another client to join.
    WaitingForClient,

    // Servers and the network.
    /// A flag or an environment variable of the server has no effect.
    OptionIgnored,
    /// You have set an option for tests, chosen `minioadmin` for a network address, or turned a protection off.
    ExplicitChoice,
    /// Several drives are on one disk.
    SharedDisk,
    /// The memory budgets exceed the memory, or the media of drives or metadata are badly matched.
    SlowHardware,
    /// The address or the root credentials of a node do not fit the other nodes.
    NodesDiffer,
    /// A balancer or Ingress leads to all APIs, or one of its ports no longer serves plain HTTP.
    BalancerSetUp,

    // Backups, keys and replication.
    /// A promoted or rebuilt store has not applied the listed grants, because their data had not arrived.
    GrantsWithheld,
    /// The drives no longer keep the large objects that were deleted after the newest metadata backup, or will not for long.
    BackupAged,
    /// A restored store waits for `admin backup confirm`.
    RestoreUnconfirmed,
    /// A listing or check has found a master key or a retained version that is not readable.
    Unreadable,
    /// Metadata backups are not configured, or have no schedule.
    NoBackup,

    // Sharing.
    /// A table or volume is withheld, skipped, closed or not published yet.
    TableNotShared,
    /// Some clients or recipients are refused a table, or fail on it.
    ClientCannotRead,
    /// A filter passes no row, or a property has a value that looks like a typing error.
    NoRowsMatch,
    /// A table keeps a restriction of its own, or one of the rule of its share.
    RestrictionKept,
    /// Small files, missing statistics or a small rewrite cache slow queries down.
    SlowReads,
    /// A token, link, profile or certificate has expired, expires soon, or is due for rotation.
    CredentialExpires,
    /// The owner of a share was removed or disabled, or may no longer read it.
    ShareOwnerChanged,
    /// `share erase-copies` has erased the copies of a table whose shared history may have deleted rows.
    HistoryStillShared,
    /// Not every recipient can reach or trust the endpoint, or it also leads to the main port.
    EndpointSetUp,

    // Tables and migration.
    /// Maintenance or a purge has left files as they are, for the reason that the warning gives.
    FilesLeft,
    /// A table has used half of a limit.
    TableNearLimit,
    /// A streaming sink has not committed for most of the time for which its position is kept.
    SinkIdle,
    /// A migrated table has files outside its locations.
    LocationNeeded,
    /// A migration does not copy a property or a state, because this catalog has its own, or it names another bucket.
    TargetKept,
    /// The source catalog does not support the listing of views or of nested namespaces.
    SourceUnsupported,

    // Imports.
    /// A column of an import is text, although its values nearly have another type.
    ColumnStaysText,
    /// Values of an import are untidy, such as text with spaces around it.
    ValuesAsWritten,
    /// A file lacks columns of the table, or has two of one name.
    ColumnsDiffer,
    /// An input file has no bytes, and is skipped.
    EmptyInput,
    /// An import created its table, and then failed.
    EmptyTableLeft,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_gives_a_reason_for_each_code() {
        let page = include_str!("../../../../docs/reference/warnings.md");
        let rows = page.lines().filter_map(|line| line.strip_prefix("| `")?.split_once("` | "));
        let mut documented = Vec::new();
        for (code, cells) in rows {
            let reason = cells.split(" | ").nth(1).unwrap_or_default();
            assert!(!reason.trim_matches([' ', '|']).is_empty(), "{code} has no reason");
            documented.push(code);
        }
        assert_eq!(documented, Vec::from_iter(Advice::ALL.iter().map(|code| code.name())));
    }
}
