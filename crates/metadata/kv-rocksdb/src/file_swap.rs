use lakeport_env::{DEFAULT_MODE, replace_file};
use lakeport_kv::Error;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// The small files of a store's directory are some hundred bytes; anything larger is not ours.
const MAX_SMALL_FILE_BYTES: u64 = 4096;

/// Replaces a small file atomically and durably.
pub(crate) fn swap_file(dir: &Path, name: &str, content: &[u8]) -> io::Result<()> {
    replace_file(&dir.join(name), content, DEFAULT_MODE)
}

/// Reads a small file; `None` when there is none.
pub(crate) fn read_small_file(dir: &Path, name: &str) -> Result<Option<Vec<u8>>, Error> {
    let path = dir.join(name);
    let failed = |error: io::Error| Error::Open {
        store: path.display().to_string(),
        reason: error.to_string(),
    };
    let file = match File::open(&path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(failed(error)),
    };
    let mut content = Vec::new();
    file.take(MAX_SMALL_FILE_BYTES).read_to_end(&mut content).map_err(failed)?;
    Ok(Some(content))
}

/// Makes the names in a directory durable.
pub(crate) fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}
