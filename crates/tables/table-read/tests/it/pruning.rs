//! Pruning never leaves out a file that holds a row that is wanted: against a naive evaluator over
//! the rows themselves.

use crate::support::{Lake, metadata, protocol};
use lakeport_table_read::{At, FileBatch, Pruning, TableSnapshot};
use proptest::prelude::*;
use proptest::test_runner::{Config, TestRunner};
use serde_json::{Value, json};
use std::sync::Arc;

/// A file: its partition and the values of its rows.
type File = (Option<String>, Vec<Option<i64>>);

#[derive(Clone, Debug)]
enum Tree {
    N(&'static str, i64),
    P(&'static str, String),
    NIsNull,
    PIsNull,
    And(Vec<Tree>),
    Or(Vec<Tree>),
    Not(Box<Tree>),
}

impl Tree {
    fn json(&self) -> Value {
        let column = |name, kind| json!({"op": "column", "name": name, "valueType": kind});
        let literal =
            |value: &str, kind| json!({"op": "literal", "value": value, "valueType": kind});
        let many = |all: &[Tree]| all.iter().map(Tree::json).collect::<Vec<_>>();
        match self {
            Self::N(op, n) => {
                json!({"op": op, "children": [column("n", "long"), literal(&n.to_string(), "long")]})
            }
            Self::P(op, p) => {
                json!({"op": op, "children": [column("p", "string"), literal(p, "string")]})
            }
            Self::NIsNull => json!({"op": "isNull", "children": [column("n", "long")]}),
            Self::PIsNull => json!({"op": "isNull", "children": [column("p", "string")]}),
            Self::And(all) => json!({"op": "and", "children": many(all)}),
            Self::Or(all) => json!({"op": "or", "children": many(all)}),
            Self::Not(inner) => json!({"op": "not", "children": [inner.json()]}),
        }
    }

    /// SQL's three values on one row.
    fn on(&self, p: Option<&str>, n: Option<i64>) -> Option<bool> {
        let compare = |op: &str, o: std::cmp::Ordering| match op {
            "equal" => o.is_eq(),
            "lessThan" => o.is_lt(),
            "lessThanOrEqual" => o.is_le(),
            "greaterThan" => o.is_gt(),
            _ => o.is_ge(),
        };
        match self {
            Self::N(op, literal) => n.map(|n| compare(op, n.cmp(literal))),
            Self::P(op, literal) => p.map(|p| compare(op, p.cmp(literal.as_str()))),
            Self::NIsNull => Some(n.is_none()),
            Self::PIsNull => Some(p.is_none()),
            Self::Not(inner) => inner.on(p, n).map(|yes| !yes),
            Self::And(all) => {
                let values: Vec<_> = all.iter().map(|t| t.on(p, n)).collect();
                match () {
                    () if values.contains(&Some(false)) => Some(false),
                    () if values.contains(&None) => None,
                    () => Some(true),
                }
            }
            Self::Or(all) => {
                let values: Vec<_> = all.iter().map(|t| t.on(p, n)).collect();
                match () {
                    () if values.contains(&Some(true)) => Some(true),
                    () if values.contains(&None) => None,
                    () => Some(false),
                }
            }
        }
    }
}

fn trees() -> impl Strategy<Value = Tree> {
    let op = prop::sample::select(vec![
        "equal",
        "lessThan",
        "lessThanOrEqual",
        "greaterThan",
        "greaterThanOrEqual",
    ]);
    let leaf = prop_oneof![
        (op.clone(), 0..6_i64).prop_map(|(op, n)| Tree::N(op, n)),
        (op, "[a-c]").prop_map(|(op, p)| Tree::P(op, p)),
        Just(Tree::NIsNull),
        Just(Tree::PIsNull),
    ];
    leaf.prop_recursive(3, 12, 3, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 1..3).prop_map(Tree::And),
            prop::collection::vec(inner.clone(), 1..3).prop_map(Tree::Or),
            inner.prop_map(|t| Tree::Not(Box::new(t))),
        ]
    })
}

fn files() -> impl Strategy<Value = Vec<File>> {
    let rows = prop::collection::vec(prop::option::of(0..6_i64), 1..4);
    prop::collection::vec((prop::option::of("[a-c]"), rows), 1..5)
}

fn action(n: usize, file: &File) -> Value {
    let (p, rows) = file;
    let values: Vec<i64> = rows.iter().flatten().copied().collect();
    let mut stats =
        json!({"numRecords": rows.len(), "nullCount": {"n": rows.len() - values.len()}});
    if let (Some(min), Some(max)) = (values.iter().min(), values.iter().max()) {
        stats["minValues"] = json!({"n": min});
        stats["maxValues"] = json!({"n": max});
    }
    json!({"add": {"path": n.to_string(), "partitionValues": {"p": p}, "size": 1,
        "dataChange": true, "modificationTime": 1, "stats": stats.to_string()}})
}

#[tokio::test(flavor = "multi_thread")]
async fn no_row_is_lost_and_much_is_pruned() {
    let lake = Lake::new();
    let mut kept = 0;
    let mut all = 0;
    let mut version = 0;
    let handle = tokio::runtime::Handle::current();
    let mut runner = TestRunner::new(Config { cases: 300, ..Config::default() });
    let result = tokio::task::block_in_place(|| {
        let lake = &lake;
        let kept = std::cell::RefCell::new(&mut kept);
        let all = std::cell::RefCell::new(&mut all);
        let version = std::cell::RefCell::new(&mut version);
        runner.run(&(files(), trees()), |(files, tree)| {
            // Each case is a table made again at version 0.
            let mut actions = vec![protocol(), metadata()];
            actions.extend(files.iter().enumerate().map(|(n, file)| action(n, file)));
            **version.borrow_mut() += 1;
            lake.commit(0, &actions);
            let snapshot = handle.block_on(lake.reader.open(&lake.table, At::Latest)).unwrap();
            let pruning = Pruning::new(&snapshot.schema, &[], Some(&tree.json().to_string()));
            let mut stream = handle.block_on(lake.reader.files(&snapshot)).unwrap();
            while let Some(batch) = handle.block_on(stream.next()) {
                for row in batch.unwrap().rows() {
                    let (p, rows) = &files[row.path().parse::<usize>().unwrap()];
                    let is_wanted = rows.iter().any(|n| tree.on(p.as_deref(), *n) == Some(true));
                    let is_kept = pruning.keeps(&row);
                    prop_assert!(is_kept || !is_wanted, "{tree:?} lost a row of {p:?} {rows:?}");
                    **kept.borrow_mut() += u64::from(is_kept);
                    **all.borrow_mut() += 1_u64;
                }
            }
            Ok(())
        })
    });
    result.unwrap();
    assert!(version >= 300);
    assert!(kept * 10 < all * 8, "{kept} of {all} files were kept: nothing is pruned");
}

/// A table of one file, whose only row is `n = 1, p = 'a'`.
async fn one_row() -> (Arc<TableSnapshot>, FileBatch) {
    let lake = Lake::new();
    let file = action(0, &(Some("a".into()), vec![Some(1)]));
    lake.commit(0, &[protocol(), metadata(), file]);
    let snapshot = lake.reader.open(&lake.table, At::Latest).await.unwrap();
    let mut stream = lake.reader.files(&snapshot).await.unwrap();
    let batch = stream.next().await.unwrap().unwrap();
    (snapshot, batch)
}

/// A body of 4 MiB has hundreds of thousands of hints, and each was tested against every file.
#[tokio::test(flavor = "multi_thread")]
async fn hints_beyond_the_limits_are_passed_over() {
    let (snapshot, batch) = one_row().await;
    let row = batch.rows().next().unwrap();
    let prune = |hints: &[String]| Pruning::new(&snapshot.schema, hints, None);
    let mut hints = vec!["n = 1".to_owned(); 200_000];
    assert_eq!(prune(&hints).n_comparisons(), Pruning::HINTS_MAX);
    hints[199_999] = "n = 2".to_owned();
    assert!(prune(&hints).keeps(&row));
    hints[0] = "n = 2".to_owned();
    assert!(!prune(&hints).keeps(&row));
    // What counts is the text of all.
    let long = |op: &str| format!("p {op} '{}'", "b".repeat(700 * 1024));
    assert!(!prune(&[long("=")]).keeps(&row));
    assert!(prune(&[long("<>"), long("=")]).keeps(&row));
    // A tree counts with all that is in it.
    let any_of = |n: usize| {
        let two = Tree::N("equal", 2).json();
        json!({"op": "or", "children": vec![two; n]}).to_string()
    };
    let keeps = |tree: &str| Pruning::new(&snapshot.schema, &[], Some(tree)).keeps(&row);
    assert!(!keeps(&any_of(900)) && keeps(&any_of(1_000)));
}

#[tokio::test(flavor = "multi_thread")]
async fn hints_that_make_no_sense_leave_everything_in() {
    let (snapshot, batch) = one_row().await;
    let row = batch.rows().next().unwrap();
    let keeps = |sql: &str| Pruning::new(&snapshot.schema, &[sql.to_owned()], None).keeps(&row);
    assert!(keeps("this is no SQL"));
    assert!(keeps("absent = 5"));
    assert!(keeps("n = 'x'"));
    assert!(keeps("N = 1") && keeps("`n` >= 1") && keeps("n < 1.5"));
    assert!(!keeps("n > 1") && !keeps("n = 2") && !keeps("P = 'b'") && !keeps("n IS NULL"));
    assert!(keeps("n = NULL") && keeps("n IN (2, NULL)") && keeps("n = p") && keeps("p LIKE 'b'"));
    assert!(keeps("n NOT IN (2, NULL)") && !keeps("n = p AND p LIKE 'b' AND n IN (2L, 3L)"));
    // A text is no number: who compares them so turns one into the other first.
    assert!(keeps("p = 5") && keeps("p = true") && !keeps("p = '5'"));
}
