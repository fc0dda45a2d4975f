//! The clients that the store recognises by their `User-Agent`, and what it does differently for each.
//!
//! Delta Sharing, both Iceberg endpoints, S3, the doctor and `docs/reference/client-workarounds.md` all follow [`CLIENTS`].
//!
//! **Invariant:** an unknown client gets every guarantee. A quirk only waives one that a client has no use for, or works around a defect.

macro_rules! quirks {
    ($(#[doc = $what:literal] $name:ident: $response:literal,)+) => {
        /// A defect or a need of a client that the protocol can't express.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Quirk {
            $(#[doc = $what] $name,)+
        }

        #[cfg(test)]
        impl Quirk {
            /// What the client does, and what the store does about it.
            fn texts(self) -> [&'static str; 2] {
                match self {
                    $(Self::$name => [$what.trim_start(), $response],)+
                }
            }
        }
    };
}

quirks! {
    /// keeps no position in the files of a version
    KeepsNoPosition: "lists no empty files, and retains no snapshot for it",
    /// does not renew URLs by repeating its query
    RenewsNoUrls: "always uses the present date and write properties",
    /// refuses a checkpoint that has another table id
    ChecksTableId: "never takes its version 0 for the first one after a break",
    /// only checks that a table can be read
    OnlyChecks: "retains nothing for its loads",
    /// lists all files if a table has no size
    NeedsSize: "sends a placeholder while the size is unknown",
    /// reads INT96 timestamps without a time zone
    MisreadsInt96: "copies such files instead of splicing them, and prefers the delta format if a file needs a copy",
    /// reads INT96 timestamps of all years
    ReadsInt96: "does not check their range",
    /// converts the dates of Spark's legacy calendar
    ReadsLegacyCalendar: "does not check the calendar of files",
    /// in version 3 lacks variants, and fails on files from before a type promotion
    NeedsSpark4ForNewTypes: "converts such columns for Spark 3",
    /// reads the delta format with delta-kernel, which fails on some files of an Iceberg table
    ReadsWithKernel: "converts such files",
    /// reports live rows as deleted when a file's deletion vector changes
    MisreadsVectorChanges: "sends the old rows as deletes, and the remaining ones as inserts",
    /// reads only some forms of deletion vectors and column mapping
    ReadsSomeDelta: "prefers the parquet format, and converts files of the other forms",
    /// fails on an empty list
    FailsOnEmptyList: "leaves the list out",
    /// has no use for the size of a table, and waits 100 seconds
    IgnoresSize: "spends less time on counting files",
    /// uses neither the schema nor partition values
    ReadsBareFiles: "sends files that have every column",
    /// gives every file the partition values of the last one
    MixesPartitionValues: "puts partition columns into the files",
    /// shows rows that a deletion vector deletes
    IgnoresVectors: "sends copies without those rows",
    /// finds columns only by name, and shows nulls for others
    IgnoresFieldIds: "renames columns that are mapped by ID",
    /// ignores an error in the last line
    IgnoresErrorLine: "aborts the response instead",
    /// needs more names for map entries, and reads INT96 timestamps as local times
    MisreadsDeltaFiles: "extends the name mapping, and converts such timestamps",
    /// keeps the credentials of all tables together
    PoolsCredentials: "vends them for each location",
    /// fails on all tables of a Unity schema if it can't parse the type of one column
    ParsesFewUnityTypes: "lists such a table without columns",
    /// waits only seconds for a file
    HasShortFileTimeout: "makes copies while the table is loaded",
    /// shows nulls for partition columns that are not in the files
    IgnoresPartitionValues: "refuses metadata that was loaded for another client",
    /// takes the values of partition columns from the manifests
    ReadsPartitionValues: "serves the files of Delta tables without these columns",
    /// deletes its data files if a Delta commit gets no answer, although the commit may succeed
    DeletesCommittedFiles: "refuses its deletes of data files in Delta tables",
}

/// A client. The default is an unknown one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Client {
    pub name: &'static str,
    /// How its `User-Agent` begins.
    pub agent: &'static str,
    /// Those in which the quirks were seen. The store assumes them in every version.
    pub versions: &'static str,
    /// The `delta-sharing-capabilities` with which the doctor imitates it; empty if it does not.
    pub capabilities: &'static str,
    pub quirks: &'static [Quirk],
}

/// The first match counts. The doctor lists all files as the first one that it imitates.
pub const CLIENTS: [Client; 14] = [
    Client {
        name: "Spark streams",
        agent: "Delta-Sharing-SparkStructuredStreaming",
        versions: "Delta 3.3 and 4.4",
        capabilities: "",
        quirks: &[
            Quirk::ChecksTableId,
            Quirk::NeedsSize,
            Quirk::ReadsInt96,
            Quirk::ReadsLegacyCalendar,
            Quirk::NeedsSpark4ForNewTypes,
        ],
    },
    Client {
        name: "Spark",
        agent: "Delta-Sharing-Spark/",
        versions: "Delta 3.3 and 4.4",
        capabilities: "responseformat=delta,parquet;readerfeatures=deletionvectors,columnmapping,timestampntz,typewidening,varianttype,variantshredding,geospatial",
        quirks: &[
            Quirk::KeepsNoPosition,
            Quirk::NeedsSize,
            Quirk::ReadsInt96,
            Quirk::ReadsLegacyCalendar,
            Quirk::NeedsSpark4ForNewTypes,
        ],
    },
    Client {
        name: "Python",
        agent: "Delta-Sharing-Python/",
        versions: "1.4.2",
        capabilities: "responseformat=delta,parquet;readerfeatures=deletionvectors,columnmapping,timestampntz",
        quirks: &[
            Quirk::KeepsNoPosition,
            Quirk::RenewsNoUrls,
            Quirk::MisreadsInt96,
            Quirk::MisreadsVectorChanges,
            Quirk::ReadsWithKernel,
        ],
    },
    Client {
        name: "Power BI",
        agent: "Delta-Sharing-PowerBI",
        versions: "connector 1.1.2",
        capabilities: "responseformat=parquet,delta;readerfeatures=deletionvectors,columnmapping",
        quirks: &[
            Quirk::KeepsNoPosition,
            Quirk::RenewsNoUrls,
            Quirk::ReadsSomeDelta,
            Quirk::FailsOnEmptyList,
            Quirk::IgnoresSize,
        ],
    },
    Client {
        name: "Tableau",
        agent: "Delta-Sharing-Tableau",
        versions: "connector 1.0.1",
        capabilities: "responseformat=parquet",
        quirks: &[Quirk::KeepsNoPosition, Quirk::RenewsNoUrls, Quirk::ReadsBareFiles],
    },
    Client {
        name: "DuckDB's sharing extension",
        agent: "delta-sharing-spark/",
        versions: "0.6.1",
        capabilities: "responseformat=delta;readerfeatures=deletionvectors,columnmapping,timestampntz",
        quirks: &[
            Quirk::KeepsNoPosition,
            Quirk::RenewsNoUrls,
            Quirk::IgnoresVectors,
            Quirk::IgnoresFieldIds,
        ],
    },
    Client {
        name: "R",
        agent: "r-delta-sharing/",
        versions: "0.2.0",
        capabilities: "",
        quirks: &[Quirk::KeepsNoPosition, Quirk::RenewsNoUrls, Quirk::IgnoresErrorLine],
    },
    Client {
        name: "Go",
        agent: "Go-http-client/",
        versions: "connector 0.1.2",
        capabilities: "",
        quirks: &[Quirk::MixesPartitionValues],
    },
    Client {
        name: "Iceberg Java (`X-Client-Version`)",
        agent: "Apache Iceberg ",
        versions: "1.10",
        capabilities: "",
        quirks: &[Quirk::ReadsPartitionValues, Quirk::ReadsInt96],
    },
    Client {
        name: "DuckDB's Iceberg and Unity extensions",
        agent: "duckdb/",
        versions: "1.5.5",
        capabilities: "",
        quirks: &[
            Quirk::MisreadsDeltaFiles,
            Quirk::PoolsCredentials,
            Quirk::ReadsPartitionValues,
            Quirk::ParsesFewUnityTypes,
        ],
    },
    Client {
        name: "PyIceberg",
        agent: "PyIceberg",
        versions: "0.12",
        capabilities: "",
        quirks: &[Quirk::HasShortFileTimeout, Quirk::ReadsPartitionValues],
    },
    Client {
        name: "iceberg-rust",
        agent: "opendal",
        versions: "0.10",
        capabilities: "",
        quirks: &[Quirk::IgnoresPartitionValues],
    },
    Client {
        name: "ClickHouse",
        agent: "ClickHouse",
        versions: "26.12",
        capabilities: "",
        quirks: &[Quirk::DeletesCommittedFiles],
    },
    Client {
        name: "`share doctor`",
        agent: "lakeport-doctor/",
        versions: "all",
        capabilities: "",
        quirks: &[
            Quirk::KeepsNoPosition,
            Quirk::RenewsNoUrls,
            Quirk::OnlyChecks,
            Quirk::ReadsPartitionValues,
            Quirk::ReadsInt96,
        ],
    },
];

impl Client {
    /// By default, iceberg-rust's `OpenDAL` sends no `User-Agent`.
    pub fn of(user_agent: impl AsRef<[u8]>) -> Self {
        let agent =
            Some(user_agent.as_ref()).filter(|agent| !agent.is_empty()).unwrap_or(b"opendal");
        CLIENTS
            .into_iter()
            .find(|client| agent.starts_with(client.agent.as_bytes()))
            .unwrap_or_default()
    }

    pub fn has(&self, quirk: Quirk) -> bool {
        self.quirks.contains(&quirk)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAD: &str = "# Workarounds for clients

<!-- Generated from crates/base/diagnostics/src/clients.rs by `UPDATE_DOCS=1 make unit CRATE=diagnostics`. -->

Lakeport recognises these clients by the beginning of their `User-Agent`, in every version. A download without that header counts as iceberg-rust's.
Any other client gets all [guarantees for streams](../guides/streams.md).
The [sharing reference](sharing.md#clients) lists the faults that the store can't work around.

| Client | `User-Agent` | Seen in | The client | The store |
| --- | --- | --- | --- | --- |
";

    #[test]
    fn the_manual_lists_every_workaround() {
        let mut lines = vec![HEAD.to_owned()];
        for client in CLIENTS {
            assert_eq!(Client::of(client.agent), client, "an earlier entry hides it");
            let mut names =
                format!("| {} | `{}` | {} |", client.name, client.agent, client.versions);
            for [what, response] in client.quirks.iter().map(|quirk| quirk.texts()) {
                lines.push(format!(
                    "{} {what} | {response} |\n",
                    std::mem::replace(&mut names, "| | | |".to_owned())
                ));
            }
        }
        let path = "../../../docs/reference/client-workarounds.md";
        if std::env::var_os("UPDATE_DOCS").is_some() {
            std::fs::write(path, lines.concat()).unwrap();
        }
        assert_eq!(std::fs::read_to_string(path).unwrap(), lines.concat());
    }
}
