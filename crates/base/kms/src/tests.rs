use super::*;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// The metadata of a store, and the folder of its key file.
struct Store {
    dir: tempfile::TempDir,
    rows: parking_lot::Mutex<Rows>,
}

/// Wrapped keys, with the name of their master key.
#[derive(Default)]
struct Rows {
    records: BTreeMap<String, String>,
    buckets: Vec<(String, String)>,
    forgotten: Vec<(String, String)>,
    failure: Option<String>,
}

impl Ledger for Store {
    fn uses(&self) -> LedgerFuture<'_, Uses> {
        let rows = self.rows.lock();
        let mut uses = Uses::default();
        for (name, wrapped) in &rows.records {
            uses.add(name, wrapped, false, false);
        }
        for (keys, is_forgotten) in [(&rows.buckets, false), (&rows.forgotten, true)] {
            for (name, wrapped) in keys {
                uses.add(name, wrapped, true, is_forgotten);
            }
        }
        uses.failure.clone_from(&rows.failure);
        Box::pin(std::future::ready(uses))
    }

    fn record<'a>(
        &'a self,
        name: &'a str,
        wrapped: String,
    ) -> LedgerFuture<'a, Result<(), String>> {
        self.rows.lock().records.insert(name.to_owned(), wrapped);
        Box::pin(std::future::ready(Ok(())))
    }
}

impl Store {
    fn new() -> Self {
        Self { dir: tempfile::tempdir().unwrap(), rows: parking_lot::Mutex::default() }
    }

    fn path(&self) -> PathBuf {
        self.dir.path().join("keys")
    }

    fn file(&self) -> String {
        std::fs::read_to_string(self.path()).unwrap()
    }

    /// Starts a node with this key file.
    fn start(&self, file: &str) -> Kms {
        std::fs::write(self.path(), file).unwrap();
        let file = KeyFile::open(Ok(self.path()), None).unwrap();
        Kms::new(file.chosen(true), None, Duration::ZERO)
    }

    async fn add_bucket(&self, kms: &Kms, name: &str) -> Result<(), Error> {
        let wrapped = kms.wrap(self, name, &Secret::new([7; 32])).await?;
        self.rows.lock().buckets.push((name.to_owned(), wrapped));
        Ok(())
    }
}

fn line(name: &str, version: u64, digit: &str) -> String {
    format!("{name} {version} {}\n", digit.repeat(64))
}

fn is_missing(result: Result<(), Error>) -> bool {
    matches!(result, Err(Error::Missing(_)))
}

#[tokio::test]
async fn nothing_new_is_used_while_a_needed_version_is_missing() {
    let lost = String::new();
    let stale = line(DEFAULT_KEY, 1, "1");
    let different = line(DEFAULT_KEY, 2, "3") + &line("other", 1, "4");
    // A store of an earlier release has only the keys of its buckets, and an unused key only its record.
    for (has_records, has_buckets) in [(true, true), (false, true), (true, false)] {
        for wrong in [&lost, &stale, &different] {
            let store = Store::new();
            let right = stale.clone() + &line(DEFAULT_KEY, 2, "2");
            let kms = store.start(&right);
            store.add_bucket(&kms, DEFAULT_KEY).await.unwrap();
            store.rows.lock().records.retain(|_, _| has_records);
            store.rows.lock().buckets.retain(|_| has_buckets);

            // Each is the first thing that a node does.
            for name in [DEFAULT_KEY, "other"] {
                assert!(store.add_bucket(&store.start(wrong), name).await.is_err());
                assert!(is_missing(store.start(wrong).rotate(&store, name).await));
                assert_eq!(store.file(), *wrong);
            }
            let kms = store.start(wrong);
            assert!(is_missing(store.add_bucket(&kms, DEFAULT_KEY).await));
            assert!(is_missing(kms.create(&store, "new").await));
            assert_eq!((store.file(), kms.problems().len()), (wrong.clone(), 1));

            std::fs::write(store.path(), &right).unwrap();
            kms.inventory(&store).await.require_complete().unwrap();
            assert_eq!(kms.problems(), [""; 0]);
            kms.create(&store, "new").await.unwrap();
        }
    }
}

#[tokio::test]
async fn a_version_in_use_still_wraps_while_another_key_is_missing() {
    let store = Store::new();
    let kept = line("kept", 1, "1");
    let kms = store.start(&(kept.clone() + &line("lost", 1, "2")));
    for name in ["kept", "lost"] {
        store.add_bucket(&kms, name).await.unwrap();
    }
    let kms = store.start(&kept);
    store.add_bucket(&kms, "kept").await.unwrap();
    assert!(is_missing(store.add_bucket(&kms, "lost").await));
    assert!(is_missing(store.add_bucket(&kms, DEFAULT_KEY).await));
}

#[tokio::test]
async fn only_an_administrator_creates_the_keys_of_a_single_node() {
    let store = Store::new();
    let kms = Kms::new(store.start("").file.chosen(false), None, Duration::ZERO);
    let refusal = Err(Error::NoSuchKey(DEFAULT_KEY.to_owned()));
    assert_eq!(store.add_bucket(&kms, DEFAULT_KEY).await, refusal);
    assert_eq!(store.file(), "");
    kms.create(&store, "finance").await.unwrap();
    let saved = store.file();
    store.add_bucket(&kms, DEFAULT_KEY).await.unwrap();
    kms.create(&store, DEFAULT_KEY).await.unwrap();
    assert_eq!(store.file(), saved);
}

#[tokio::test]
async fn no_key_is_created_while_some_metadata_is_unreadable() {
    let store = Store::new();
    store.rows.lock().failure = Some("an index group has no leader".to_owned());
    let result = store.add_bucket(&store.start(""), DEFAULT_KEY).await;
    assert!(matches!(result, Err(Error::Unavailable(_))));
    assert_eq!(store.file(), "");
}

#[tokio::test]
async fn a_version_may_be_retired_once_no_bucket_has_it() {
    let store = Store::new();
    let kms = store.start(&line("k", 1, "1"));
    store.add_bucket(&kms, "k").await.unwrap();
    let kms = store.start(&line("k", 2, "2"));
    assert!(is_missing(kms.inventory(&store).await.require_complete()));
    store.rows.lock().buckets.clear();
    kms.inventory(&store).await.require_complete().unwrap();
}

#[tokio::test]
async fn the_successor_of_a_forgotten_version_has_a_higher_number() {
    let store = Store::new();
    let kms = store.start(&line(DEFAULT_KEY, 3, "1"));
    store.add_bucket(&kms, DEFAULT_KEY).await.unwrap();
    let forgotten = std::mem::take(&mut *store.rows.lock()).buckets;
    store.rows.lock().forgotten = forgotten;
    let kms = store.start("");
    store.add_bucket(&kms, DEFAULT_KEY).await.unwrap();
    assert_eq!(kms.list().await.unwrap()[0].version, 4);
}

#[tokio::test]
async fn a_recovered_bucket_key_counts_for_its_version() {
    let store = Store::new();
    store.add_bucket(&store.start(&line("k", 1, "1")), "k").await.unwrap();
    let recovered = std::mem::take(&mut store.rows.lock().buckets);
    store.rows.lock().forgotten = recovered;
    let counts = async |file: &str| -> Vec<u64> {
        let needed = store.start(file).inventory(&store).await.needed;
        needed.iter().map(|version| version.n_buckets).collect()
    };
    assert_eq!(counts(&line("k", 1, "1")).await, [1]);
    assert_eq!(counts(&line("k", 2, "2")).await, [1], "its successor does not retire it");
    store.rows.lock().records.clear();
    assert_eq!(counts(&line("k", 1, "1")).await, [1]);
    assert!(counts("").await.is_empty(), "it was given up");
}

#[tokio::test]
async fn the_versions_of_recovered_bucket_keys_are_listed_while_vault_is_unusable() {
    let store = Store::new();
    let socket = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    store.rows.lock().forgotten =
        ["a", "b"].map(|name| (name.to_owned(), "vault:v1:AAAA".to_owned())).into();
    let vault = Vault::new(VaultSettings {
        url: format!("http://{}", socket.local_addr().unwrap()),
        mount: "transit".to_owned(),
        credential: Credential::File(store.dir.path().join("missing")),
        app_role: None,
        ca_file: None,
    });
    let kms = Kms::new(store.start("").file, Some(vault.unwrap()), Duration::ZERO);
    let needed = kms.inventory(&store).await.needed;
    assert_eq!(needed.iter().filter(|one| matches!(one.presence, Presence::Unknown(_))).count(), 2);
}

#[test]
fn key_ids_of_all_clients_name_the_same_key() {
    for id in ["pii", "alias/pii", "arn:aws:kms:pii", "arn:aws:kms:us-east-1:123456789012:key/pii"]
    {
        assert_eq!(key_name(id), Ok("pii"));
    }
    for id in ["", "..", "a/../b", "a b", "arn:aws:kms:", "arn:aws:kms:\n:1:key/pii", "a?b"] {
        assert_eq!(key_name(id), Err(Error::InvalidName), "{id:?}");
    }
}

#[test]
fn a_cached_key_outlasts_an_outage_but_not_its_lifetime() {
    let ttl = Duration::from_mins(1);
    let start = tokio::time::Instant::now();
    let is_usable_after = |seconds, error| {
        let known = crate::CacheEntry::refreshed(None, Ok(Key::new([7; 32])), ttl, start);
        assert_eq!(known.refresh_at, start + ttl / 2);
        let now = start + Duration::from_secs(seconds);
        crate::CacheEntry::refreshed(Some(known), Err(error), ttl, now).result.is_ok()
    };
    assert!(is_usable_after(59, Error::Unavailable(String::new())));
    assert!(!is_usable_after(60, Error::Unavailable(String::new())));
    assert!(!is_usable_after(30, Error::Missing(String::new())));
}
