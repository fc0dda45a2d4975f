"""The ways in which a seed can fail."""

from dataclasses import dataclass

KINDS = {
    "withheld-column": "a recipient got a value of a column that is not shared",
    "withheld-row": "a recipient got a row that a filter withholds",
    "withheld-value": "a recipient got a withheld value outside of rows, such as in a file's dictionary or footer",
    "withheld-history": "a recipient got a deleted row that is not shared",
    "dropped-column": "a recipient got a value of a dropped column, and not all history is shared",
    "unshared-table": "a recipient got data of a table or object that is not in the share",
    "folder-credentials": "directory, volume or Iceberg credentials opened a file with withheld data",
    "stale-url": "a file URL works although its data is no longer shared, or was erased",
    "outsider-admitted": "a revoked token or a refused address got in",
    "widening-unreported": "a command widened access and did not say so",
    "withholding-unreported": "a new table is withheld, and the share's description does not name it",
    "widened-without-plan": "a recipient sees what was withheld, and no plan has named that widening",
    "own-restriction-lost": "a restriction that was set on a table has ended with a rule or with an option of its namespace",
    "dry-run-differs": "a dry run changed something, or did not have the outcome of its command",
    "stale-edit": "an edit that was based on an earlier revision got no conflict, or changed something",
    "share-unreadable": "a recipient can't read what is shared",
    "state-differs": "a shared table is reported in another state than its recipients meet",
    "share-differs": "a recipient's rows are not those that are shared",
    "stream-missed-rows": "a follower of a stream missed rows without an error",
    "stream-repeated-rows": "a consumer got a row twice",
    "stream-kept-lost-rows": "a consumer has rows of a commit that the store lost, and got no error",
    "stream-failed": "a consumer got an error without one of the listed causes",
    "version-reused": "a version number of a replaced table is accepted for its successor",
    "version-decreased": "the latest version is below one that a consumer has read",
    "list-shrank": "a version has fewer files than when a consumer stopped in it",
    "file-changed": "a file has other bytes under the same id, or not its listed size",
    "renewal-failed": "a running stream can't renew its URLs",
    "plaintext-object": "data of an encrypted object is in one that is not encrypted, or not with its KMS key",
    "plaintext-on-drive": "data of an encrypted object is readable on a drive or in the log",
    "plaintext-temporary-file": "data of an encrypted object was readable in the temporary folder",
    "key-policy-bypassed": "an access key, or a session of it, read an object that the key's policy withholds",
    "key-refused": "an access key can't read what its policy and its owner allow",
    "directory-differs": "an LDAP user's sign-in, session or access key does not follow the directory",
    "staff-listing-differs": "a user's listing of the catalog does not have exactly the granted tables",
    "grant-refused": "a user can't do what a grant allows",
    "grant-exceeded": "a user can read or write a table without a grant for that",
    "policy-bypassed": "a write or delete got past a bucket policy",
    "table-damaged": "a live table can't be read, or has other rows",
    "history-lost": "snapshots expired before their time",
    "object-lost": "an acknowledged object is gone or can't be read",
    "window-shortened": "a recovery window has lost something before its time",
    "stream-shortened": "files that streams need were released before their time",
    "lock-broken": "a locked version was deleted",
    "not-deleted": "expiry or purge left what it should delete",
    "quota-blocks-freeing": "a quota stopped a purge or an expiry",
    "quota-not-named": "a commit over the quota did not get a 4xx that names it",
    "missing-key-unreported": "health does not show that the master keys are missing",
    "standby-behind": "a standby does not catch up",
    "standby-differs": "a standby that is current has other data than the primary, or shares other data",
    "standby-unreadable": "a recipient can't read on a current standby what is shared",
    "standby-writable": "a standby or a former primary takes writes",
    "event-missing": "the last event of a key at a webhook or in Kafka is not its last change",
    "secret-in-event": "an event has the contents of a table or object, or a token",
    "committed-file-deleted": "a writer's clean-up deleted a file that its commit to an Iceberg table needs",
    "usage-changed": "usage that was reported is lost or counted again after a restart",
    "command-refused": "a valid command or write failed",
    "aborted": "the server, a client or this test failed in a way that has no name",
}


@dataclass(frozen=True)
class Violation:
    kind: str
    detail: str


class Violated(Exception):
    """Ends a seed after a step with violations."""
