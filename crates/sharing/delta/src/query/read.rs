//! One request for files, all at once or a page. `snapshot` and `changes` open the two kinds, and `respond` answers both.

use super::body::Prepared;
use super::changes_request::ChangesRequest;
use super::pages::{self, PageToken};
use super::pin::Pin;
use super::refresh::Pinned;
use super::request::QueryRequest;
use super::tokens::Cipher;
use super::tokens::{QUERY_TTL_MS, Signer, digest, scope_of};
use crate::api::recipient_of;
use crate::api::{FoundTable, SharingApi};
use crate::capabilities::{Capabilities, Format};
use crate::error::Error;
use crate::ndjson::TableFacts;
use crate::observe::stage;
use futures::future::BoxFuture;
use lakeport_diagnostics::clients::Quirk;
use lakeport_gateway::Caller;
use lakeport_gateway::Sealer;
use lakeport_metadata::control::TableSource;
use lakeport_sharing_pipeline::{SourceFiles, SourceTable, TableView};
use lakeport_table_read::{At, Error as TableError, Position};
use serde_json::json;
use std::borrow::Cow;
use std::sync::Arc;
use std::time::Instant;
use uuid::Uuid;

const PAGE_KEY_PURPOSE: &str = "page tokens of shares";

/// A request that has been parsed, for a table that the caller may read.
pub(super) struct Read<'a> {
    pub(super) api: &'a Arc<SharingApi>,
    pub(super) caller: &'a Caller,
    pub(super) found: &'a FoundTable,
    pub(super) client: Uuid,
    pub(super) capabilities: Capabilities,
    pub(super) request: QueryRequest,
    pub(super) changes: Option<ChangesRequest>,
}

/// What a recipient is told before the files.
pub(super) struct Head {
    pub(super) view: TableView,
    pub(super) format: Format,
    pub(super) facts: TableFacts,
    pub(super) lines: Vec<u8>,
    /// Whether changes include files with deletion vectors.
    pub(super) has_changed_vectors: bool,
}

/// A query whose first files have been read.
pub(super) struct Opened {
    pub(super) pin: Pin,
    pub(super) head: Head,
    pub(super) files: SourceFiles,
}

impl<'a> Read<'a> {
    pub(super) fn of_query(
        api: &'a Arc<SharingApi>,
        caller: &'a Caller,
        found: &'a FoundTable,
        capabilities: Capabilities,
        request: QueryRequest,
    ) -> Result<Self, Error> {
        Ok(Self {
            client: recipient_of(caller)?.recipient_id,
            changes: ChangesRequest::of_query(&request),
            api,
            caller,
            found,
            capabilities,
            request,
        })
    }

    pub(super) fn signer(&self, purpose: &str) -> Signer {
        self.api.signer(purpose, self.found, self.client)
    }

    pub(super) fn now_ms(&self) -> u64 {
        self.api.gateway.clock().wall().0
    }

    /// When a page token or query id that is issued at `issued_ms` expires.
    pub(super) fn expiry_ms(&self, pin: &Pin, issued_ms: u64) -> u64 {
        let end_ms = issued_ms + QUERY_TTL_MS;
        if self.found.table.history {
            return end_ms;
        }
        let url_ttl = self.api.gateway.sharing_url_ttl(&self.found.view);
        pin.table.limit(end_ms, url_ttl)
    }

    pub(super) fn is_iceberg(&self) -> bool {
        matches!(self.found.table.source, TableSource::Uniform(_))
    }

    /// Of the parameters that must be the same on every page. The page size may change.
    pub(super) fn digest(&self) -> u128 {
        let request = &self.request;
        let parameters = json!([
            request.predicate_hints,
            request.json_predicate_hints,
            request.limit,
            request.version,
            request.timestamp,
            self.changes.as_ref().map(ChangesRequest::parameters),
        ]);
        digest(parameters.to_string().as_bytes())
    }

    /// Refuses what the table's history is needed for, unless that is shared.
    fn check_history(&self) -> Result<(), Error> {
        if self.changes.is_some() {
            return self.found.need_history("a change data query");
        }
        let at = self.request.at();
        if at != At::Latest {
            self.found.need_history("a query of a version or timestamp")?;
        }
        match at {
            At::Version(version) => self.found.check_start(version),
            _ => Ok(()),
        }
    }

    /// Finds what the query is about, or what it was pinned to.
    pub(super) async fn open(&self, pin: Option<&Pin>) -> Result<(SourceTable, Pin), Error> {
        match (pin, &self.changes) {
            (Some(pin), _) => self.reopen(pin).await,
            (None, Some(changes)) => self.open_changes(changes).await,
            (None, None) => self.open_snapshot().await,
        }
    }

    async fn reopen(&self, pin: &Pin) -> Result<(SourceTable, Pin), Error> {
        let api = self.api;
        let table = &self.found.on_day(pin.table.day)?;
        self.found.check_start(pin.first_version())?;
        if let Some(subject) = api.pipeline.tables.listed(table, pin.listing.to_be_bytes()) {
            if self.is_iceberg() {
                // Fails once the table has been dropped.
                api.latest_version(table).await?;
            }
            return Ok((subject, *pin));
        }
        let snapshot = api.open(table, At::Version(pin.table.version)).await?;
        if !pin.table.is_of(&snapshot) {
            let message = "the table has been replaced since the query began: query it again";
            return Err(Error::parameter(message));
        }
        let pin = self.pin(&snapshot, pin.table, pin.commits);
        Ok((self.subject(snapshot, &pin).await?, pin))
    }

    pub(super) fn pin(
        &self,
        snapshot: &SourceTable,
        table: Pinned,
        commits: Option<(u64, u64)>,
    ) -> Pin {
        let wanted = self.changes.as_ref().map(|changes| changes.wanted);
        // How the files of an Iceberg table are described depends on its options.
        let shared = &self.found.table;
        let options = self.is_iceberg().then_some((shared.id, shared.generation));
        let partitions = if shared.needs_partitions() { " with partitions" } else { "" };
        // After an erasure, each recipient has its own versions that are left out.
        let erased_below = shared.timeline.erased_below;
        let is_own = self.is_iceberg()
            && erased_below > 0
            && commits.is_some_and(|(start, _)| start <= erased_below);
        let own = if is_own {
            format!(" {erased_below} {} {}", self.client, shared.epoch)
        } else {
            String::new()
        };
        let listing =
            snapshot.listing_id(&format!("{commits:?} {wanted:?} {options:?}{partitions}{own}"));
        Pin { table, commits, listing: u128::from_be_bytes(listing) }
    }

    /// The snapshot, or the commits that are pinned.
    pub(super) async fn subject(
        &self,
        snapshot: SourceTable,
        pin: &Pin,
    ) -> Result<SourceTable, Error> {
        let (Some(changes), Some((start, end))) = (&self.changes, pin.commits) else {
            return Ok(snapshot);
        };
        let commits = snapshot.commits(start, end, changes.wanted, self.client);
        commits.await.map_err(|error| self.found.explain(error))
    }

    /// The files in the order of pages.
    pub(super) fn list<'b>(
        &self,
        subject: &'b SourceTable,
        pin: &Pin,
        from: Position,
    ) -> BoxFuture<'b, Result<(SourceTable, SourceFiles), TableError>> {
        subject.list_from(pin.listing.to_be_bytes(), from, self.client)
    }

    async fn head(
        &self,
        subject: &SourceTable,
        pin: &Pin,
        page: Option<&PageToken>,
    ) -> Result<Head, Error> {
        let mut capabilities = self.capabilities.clone();
        if let Some(page) = page {
            // A later commit may have changed what a client of both formats is given.
            capabilities.parquet &= page.format == Format::Parquet;
            capabilities.delta &= page.format == Format::Delta;
            if !capabilities.parquet && !capabilities.delta {
                return Err(pages::refused("was issued for another response format"));
            }
        }
        match &self.changes {
            Some(changes) => {
                self.head_of_changes(changes, &capabilities, subject, pin.first_version()).await
            }
            None => self.head_of_snapshot(&capabilities, subject, page).await,
        }
    }

    /// The inner error is one of the scan.
    async fn open_files(
        &self,
        pin: Option<&Pin>,
        page: Option<&PageToken>,
        is_paged: bool,
    ) -> Result<Result<Opened, TableError>, Error> {
        let began = Instant::now();
        let (subject, pin) = self.open(pin).await?;
        stage("snapshot", began);
        let began = Instant::now();
        let files = if is_paged {
            let from = page.map(PageToken::position).unwrap_or_default();
            match self.list(&subject, &pin, from).await {
                Ok((listed, files)) => Ok((self.head(&listed, &pin, page).await?, files)),
                Err(error) => Err(error),
            }
        } else {
            // Choosing the format may need a scan of its own, which must not wait for this one's thread.
            let mut head = self.head(&subject, &pin, None).await?;
            let files = subject.files(self.client, self.request.row_limit().is_some());
            let mut files = files.await.map_err(|error| self.found.explain(error))?;
            // Most faults of a table show in its first files, while the response can still have an error status.
            let read = files.read_ahead().await;
            if self.changes.is_none() {
                self.add_totals(&mut head)?;
            }
            read.map(|()| (head, files))
        };
        stage("prune", began);
        Ok(files.map(|(head, files)| Opened { pin, head, files }))
    }

    /// The version or the time that the request begins at.
    pub(super) fn start(&self) -> At {
        self.changes.as_ref().map_or(self.request.at(), |changes| changes.start)
    }

    /// Checks that the versions are shared, and returns the table as the client's earlier queries of the same versions saw it.
    pub(super) async fn table_for_renewal(&self) -> Result<Cow<'a, FoundTable>, Error> {
        self.check_history()?;
        if self.capabilities.client.has(Quirk::RenewsNoUrls) {
            return Ok(Cow::Borrowed(self.found));
        }
        let mut found = self.found.clone();
        found.table.expect_renewal(found.reader, self.start());
        if self.start() == At::Latest {
            return Ok(Cow::Owned(found));
        }
        found.table.list_from(if let At::Version(first) = self.start() { first } else { 0 });
        // New options or properties end the URLs, so a later query is no renewal and must not keep their date.
        let scope = scope_of(&found, self.client);
        let request = digest(&[&scope[..], &self.digest().to_be_bytes()].concat());
        let table = &mut found.table;
        self.api
            .pipeline
            .history
            .streams
            .keep_day(&found.view, table, found.reader, request)
            .await?;
        Ok(Cow::Owned(found))
    }

    /// Reads as far as the first files. `pin` is that of an asynchronous query.
    pub(super) fn prepare(self, pin: Option<Pin>) -> BoxFuture<'a, Result<Prepared, Error>> {
        Box::pin(async move {
            let token = self.page_token()?;
            let token = token.as_ref();
            let pin = token.map(|token| token.pin).or(pin);
            let is_paged = pin.is_some() || self.request.max_files.is_some();
            let open = || Box::pin(self.open_files(pin.as_ref(), token, is_paged));
            let opened = match open().await? {
                // A cached snapshot may name log files that were cleaned up since. The failed scan has evicted it.
                Err(TableError::InvalidLog { .. }) => open().await?,
                opened => opened,
            };
            let opened = opened.map_err(|error| self.found.explain(error))?;
            self.stream(opened, token).await
        })
    }
}

impl Read<'_> {
    /// Page tokens are encrypted: a position may be the hash of a path that the recipient must not learn.
    pub(super) fn page_cipher(&self) -> Cipher {
        let gateway = &self.api.gateway;
        let sealer =
            Sealer::new(&gateway.sealer().derive(PAGE_KEY_PURPOSE), Arc::clone(gateway.random()));
        Cipher::new(sealer, &scope_of(self.found, self.client))
    }

    pub(super) fn page_token(&self) -> Result<Option<PageToken>, Error> {
        let Some(token) = &self.request.page_token else {
            return Ok(None);
        };
        let token: PageToken = self.page_cipher().decode(token).ok_or_else(|| {
            pages::refused(
                "was not issued for this table as it is shared now, or not to this recipient",
            )
        })?;
        if token.request != self.digest() {
            return Err(pages::refused("was issued for a request with other parameters"));
        }
        if token.expires_ms <= self.now_ms() {
            return Err(pages::refused("has expired"));
        }
        Ok(Some(token))
    }
}
