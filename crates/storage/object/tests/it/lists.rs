use crate::bytes::pattern;
use crate::world::{Shape, World, key};
use lakeport_object::{DeleteItem, Error, ListObjects, ObjectsPage, Precondition};
use std::collections::BTreeSet;

fn request<'a>(world: &'a World, prefix: &str, delimiter: &str, max_keys: u32) -> ListObjects<'a> {
    ListObjects {
        bucket: &world.bucket,
        prefix: prefix.to_owned(),
        delimiter: delimiter.to_owned(),
        after: String::new(),
        max_keys,
    }
}

fn names(page: &ObjectsPage) -> Vec<&str> {
    page.objects.iter().map(|o| o.key.as_str()).collect()
}

#[tokio::test]
async fn pages_add_up_to_everything_in_order() {
    let world = Shape::new(2, 1).build().await;
    let mut expected = BTreeSet::new();
    for name in ["a", "a/", "a//b", "/a", "./a", "../a", "é", "z/1", "z/2", "z/2/3", "ü/ö"] {
        world.put(name, &pattern(1, 10)).await.unwrap();
        expected.insert(name.to_owned());
    }
    for max in [1, 2, 3, 100] {
        let mut found = Vec::new();
        let mut ask = request(&world, "", "", max);
        loop {
            let page = world.engine.list_objects(&ask).await.unwrap();
            assert!(page.objects.len() <= max as usize);
            found.extend(page.objects.into_iter().map(|o| o.key));
            match page.next_after {
                Some(next) => ask.after = next,
                None => break,
            }
        }
        assert_eq!(found, expected.iter().cloned().collect::<Vec<_>>(), "{max}");
    }
    let page = world.engine.list_objects(&request(&world, "z/", "/", 100)).await.unwrap();
    assert_eq!(names(&page), ["z/1", "z/2"]);
    assert_eq!(page.common_prefixes, ["z/2/"]);
    let none = world.engine.list_objects(&request(&world, "", "", 0)).await.unwrap();
    assert_eq!(none, ObjectsPage::default());
}

#[tokio::test]
async fn the_log_of_a_table_is_read_from_an_offset_in_one_scan() {
    let world = Shape::new(2, 1).build().await;
    for version in 0..30 {
        world.put(&format!("t/_delta_log/{version:020}.json"), &pattern(1, 100)).await.unwrap();
    }
    world.put("t/part-0.parquet", &pattern(1, 20_000)).await.unwrap();
    let mut ask = request(&world, "t/_delta_log/", "", 0);
    ask.after = format!("t/_delta_log/{:020}.json", 27);
    let page = world.engine.scan_objects(&ask).await.unwrap();
    assert_eq!(page.objects.len(), 2);
    assert_eq!(page.next_after, None);
    assert!(page.objects[0].modified.0 > 0 && page.objects[0].size == 100);
}

#[tokio::test]
async fn a_listing_knows_what_was_acknowledged() {
    let world = Shape::new(2, 1).build().await;
    world.put("a", &pattern(1, 20_000)).await.unwrap();
    world.put("b", &pattern(1, 20_000)).await.unwrap();
    world.delete("a").await.unwrap();
    let page = world.engine.list_objects(&request(&world, "", "", 10)).await.unwrap();
    assert_eq!(names(&page), ["b"]);
}

#[tokio::test]
async fn many_are_deleted_at_once_each_by_itself() {
    let world = Shape::new(2, 1).build().await;
    let item = |name: &str, if_match: Option<&str>| DeleteItem {
        key: key(name),
        version_id: None,
        precondition: Precondition {
            if_match: if_match.into_iter().map(str::to_owned).collect(),
            ..Precondition::default()
        },
        bypass_governance: false,
    };
    for n in 0..300 {
        world.put(&format!("{n}"), &pattern(n, 20)).await.unwrap();
    }
    let mut items: Vec<_> = (0..300).map(|n| item(&format!("{n}"), None)).collect();
    items.push(item("never there", None));
    items[7] = item("7", Some("another"));
    let outcomes = world.engine.delete_many(&world.bucket, items, "alice").await.unwrap();
    assert_eq!(outcomes.len(), 301);
    for (n, outcome) in outcomes.iter().enumerate() {
        match n {
            7 => assert_eq!(*outcome, Err(Error::PreconditionFailed)),
            300 => assert!(!outcome.as_ref().unwrap().existed),
            _ => assert!(outcome.as_ref().unwrap().existed),
        }
    }
    let page = world.engine.list_objects(&request(&world, "", "", 10)).await.unwrap();
    assert_eq!(names(&page), ["7"]);
    let too_many = (0..1_001).map(|n| item(&format!("{n}"), None)).collect();
    let refused = world.engine.delete_many(&world.bucket, too_many, "alice").await;
    assert!(matches!(refused, Err(Error::InvalidRequest { .. })));
}
