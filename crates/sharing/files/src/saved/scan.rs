//! Looks many objects up with few ordered scans.

use lakeport_table_read::{ListFrom, ReadOnlyStore, StoreError};
use lakeport_types::TimestampMs;

/// Objects of one scan. A scan costs about as much as some ten objects in it.
const PAGE_MIN: usize = 4;
const PAGE_MAX: usize = 2_048;

/// A page grows if at least one in this many of its objects was wanted, and otherwise shrinks.
const SPARSE: usize = 16;

fn common_prefix<'a>(a: &'a str, b: &str) -> &'a str {
    let len = a.bytes().zip(b.bytes()).take_while(|(a, b)| a == b).count();
    &a[..a.floor_char_boundary(len)]
}

/// Returns the commit order and the time of the current object of each key. The keys are sorted, and may repeat.
///
/// Each scan starts at the next wanted key, so other objects in the same folders cost at most one short scan for each key.
pub(super) async fn current_objects(
    store: &ReadOnlyStore,
    bucket: &str,
    keys: &[&str],
) -> Result<Vec<Option<(u64, TimestampMs)>>, StoreError> {
    let mut found = Vec::with_capacity(keys.len());
    let mut scanned = String::new();
    let mut page_len = PAGE_MAX;
    while let Some((first, last)) = keys.get(found.len()).zip(keys.last()) {
        page_len = page_len.min(2 * (keys.len() - found.len())).clamp(PAGE_MIN, PAGE_MAX);
        let before_first = &first[..first.floor_char_boundary(first.len().saturating_sub(1))];
        let request = ListFrom {
            bucket,
            prefix: common_prefix(first, last),
            is_recursive: true,
            after: before_first.max(scanned.as_str()),
            max: u32::try_from(page_len).unwrap_or(u32::MAX),
        };
        let page = store.list(&request).await?;
        let mut objects = page.objects.iter().peekable();
        let is_covered = |key: &str| page.next_after.as_deref().is_none_or(|end| key <= end);
        let mut n_wanted = 0;
        while let Some(&key) = keys.get(found.len()).filter(|key| is_covered(key)) {
            while objects.next_if(|object| object.key.as_str() < key).is_some() {}
            let object = objects.peek().filter(|object| object.key == key);
            found.push(object.map(|object| (object.identity, object.modified)));
            n_wanted += 1;
        }
        // A page begins with a wanted key, so that one says nothing of the others.
        let is_dense = n_wanted > 1 && n_wanted * SPARSE >= page_len;
        page_len = if is_dense { 2 * page_len } else { page_len / 4 };
        scanned = page.next_after.unwrap_or_default();
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_table_read::MemoryTableStore;
    use std::sync::Arc;

    #[tokio::test]
    async fn scans_find_what_lookups_do() {
        let memory = Arc::new(MemoryTableStore::new());
        let key = |n: u64| format!("t/day={}/ü{n}é", n % 7);
        for n in (0..10_000).filter(|n| n % 5 != 0) {
            memory.put("lake", &key(n), Vec::<u8>::new(), TimestampMs(n));
        }
        let store = ReadOnlyStore::new(memory);
        for step in [1, 3, 101, 20_000] {
            let mut keys: Vec<String> = (1..10_500).step_by(step).chain([1, 1]).map(key).collect();
            keys.sort();
            let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
            let mut expected = Vec::new();
            for key in &keys {
                expected.push(
                    store.head("lake", key).await.ok().map(|one| (one.identity, one.modified)),
                );
            }
            assert_eq!(current_objects(&store, "lake", &keys).await.unwrap(), expected, "{step}");
        }
    }
}
