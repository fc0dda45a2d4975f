//! Recognises the files of Delta logs by their keys.

const LOG: &str = "_delta_log/";

/// The innermost `_delta_log/` folder of a key or prefix, with its slash.
pub fn log_folder(key: &str) -> Option<&str> {
    let mut starts = key.rmatch_indices(LOG).map(|(at, _)| at);
    let at = starts.find(|at| *at == 0 || key[..*at].ends_with('/'))?;
    Some(&key[..at + LOG.len()])
}

/// The log whose state depends on this object. Temporary files don't count, nor does `_last_checkpoint`, which is a hint
/// that every checkpoint overwrites.
pub fn log_of_file(key: &str) -> Option<&str> {
    let folder = log_folder(key)?;
    let name = &key[folder.len()..];
    let is_versioned = name.starts_with(|c: char| c.is_ascii_digit())
        && matches!(name.rsplit_once('.'), Some((_, "json" | "parquet" | "crc")));
    (is_versioned || name.starts_with("_sidecars/")).then_some(folder)
}

/// The folder of a table, with its slash, and the version, if this is a commit file of a Delta log.
pub fn commit_of_file(key: &str) -> Option<(&str, u64)> {
    let name = key.strip_suffix(".json")?;
    let folder = log_folder(name)?;
    let digits = &name[folder.len()..];
    let is_version = digits.len() == 20 && digits.bytes().all(|b| b.is_ascii_digit());
    let version = digits.parse().ok().filter(|_| is_version)?;
    Some((&folder[..folder.len() - LOG.len()], version))
}
