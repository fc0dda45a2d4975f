//! Files of each released format, decoded for ever. A new sample is written once, by running the
//! tests with `LAKEPORT_WRITE_GOLDEN=1`, and committed; an existing one is never overwritten.

use bytes::Bytes;
use std::path::PathBuf;

fn path(name: &str) -> PathBuf {
    PathBuf::from("tests/data/v1").join(format!("{name}.bin"))
}

/// The bytes of a sample.
pub(crate) fn read(name: &str) -> Bytes {
    let path = path(name);
    match std::fs::read(&path) {
        Ok(bytes) => bytes.into(),
        Err(e) => panic!("golden file {}: {e}", path.display()),
    }
}

/// What is written today must be what was written then.
pub(crate) fn check(name: &str, bytes: &[u8]) {
    let path = path(name);
    if std::env::var_os("LAKEPORT_WRITE_GOLDEN").is_some() && !path.exists() {
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, bytes).unwrap();
    }
    assert_eq!(read(name), bytes, "{name} is written differently now");
}
