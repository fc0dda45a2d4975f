use lakeport_kv::Error;
use rocksdb::ErrorKind;

pub(crate) fn open_error(store: &str, error: &rocksdb::Error) -> Error {
    let store = store.to_owned();
    let reason = error.to_string();
    match error.kind() {
        // RocksDB reports a missing CURRENT, MANIFEST or table as an invalid argument or I/O error.
        ErrorKind::Corruption | ErrorKind::InvalidArgument => Error::Corrupt { store, reason },
        _ => Error::Open { store, reason },
    }
}

pub(crate) fn read_error(store: &str, error: &rocksdb::Error) -> Error {
    let store = store.to_owned();
    let reason = error.to_string();
    match error.kind() {
        ErrorKind::Corruption => Error::Corrupt { store, reason },
        _ => Error::ReadFailed { store, reason },
    }
}
