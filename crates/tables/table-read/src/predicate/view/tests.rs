use super::*;
use serde_json::{Value, json};

/// A view whose columns are `NAME:TYPE`, or longs. The type `{x,y}` is a struct of longs.
fn metadata(
    columns: &str,
    queries: &[(&str, &str)],
    edit: impl FnOnce(&mut Value),
) -> ViewMetadata {
    let field = |id: usize, name: &str, kind: Value| json!({"id": id, "name": name, "required": false, "type": kind});
    let fields = columns.split(' ').enumerate().map(|(at, column)| {
        let (name, kind) = column.split_once(':').unwrap_or((column, "long"));
        let inner = kind.trim_matches(['{', '}']).split(',').enumerate();
        let inner =
            Vec::from_iter(inner.map(|(n, name)| field(10 * at + n + 2, name, json!("long"))));
        let kind = if kind.starts_with('{') {
            json!({"type": "struct", "fields": inner})
        } else {
            json!(kind)
        };
        field(10 * at + 1, name, kind)
    });
    let queries =
        queries.iter().map(|(dialect, sql)| json!({"type": "sql", "dialect": dialect, "sql": sql}));
    let mut view = json!({
        "format-version": 1, "view-uuid": uuid::Uuid::from_u128(1).to_string(), "location": "s3://w/v",
        "current-version-id": 1, "version-log": [], "properties": {},
        "schemas": [{"type": "struct", "schema-id": 0, "fields": Vec::from_iter(fields)}],
        "versions": [{"version-id": 1, "schema-id": 0, "timestamp-ms": 1, "default-namespace": ["n"],
            "representations": Vec::from_iter(queries)}],
    });
    edit(&mut view);
    ViewMetadata::parse(view.to_string().as_bytes()).unwrap()
}

fn bind(view: &ViewMetadata) -> Result<ViewSelection, String> {
    let columns = "a b s:string d:double f:float m:decimal(38,10) day:date at:timestamptz wall:timestamp t:{a,x}";
    ViewQuery::parse(view, "w")?.bind(&metadata(columns, &[], |_| {}).schemas()[0])
}

fn translate(dialect: &str, columns: &str, sql: &str) -> Result<ViewSelection, String> {
    bind(&metadata(columns, &[(dialect, sql)], |_| {}))
}

fn filter(dialect: &str, condition: &str) -> Result<String, String> {
    translate(dialect, "a", &format!("SELECT a FROM t WHERE {condition}")).map(|all| all.row_filter)
}

#[test]
fn names_come_from_the_schema_by_position() {
    for (dialect, sql) in [
        ("spark", "(select /* FROM u */ ALL `B` x, n.t.a AS y -- WHERE a > 1\nfrom t)"),
        ("Trino", "SELECT\n  q.\"b\" a\n, Q.a \"b\"\nFROM\n  n.t q\n"),
    ] {
        let found = translate(dialect, "a b", sql).unwrap();
        let expected = json!([["b", "a"], {"a": "b", "b": "a"}, ""]);
        assert_eq!(json!([found.columns, found.renamed_columns, found.row_filter]), expected);
    }
}

#[test]
fn a_star_never_gains_a_column() {
    assert_eq!(translate("spark", "a b", "SELECT t.* FROM t").unwrap().columns, ["a", "b"]);
    assert!(
        translate("spark", "a dropped", "SELECT * FROM t").unwrap_err().contains("in place of")
    );
    let aliased = metadata("x y", &[("spark", "SELECT * FROM t")], |view| {
        view["properties"][QUERY_COLUMNS_PROPERTY] = json!("a,b");
    });
    assert_eq!(bind(&aliased).unwrap().renamed_columns["b"], "y");
}

#[test]
fn conditions_keep_the_meaning_of_their_dialect() {
    for (dialect, condition, expected) in [
        ("spark", r#"s = "s" OR s = 'it\'s --'"#, "`s` = 's' OR `s` = 'it''s --'"),
        ("trino", r#"s = "s" OR s = 'it''s'"#, "`s` = `s` OR `s` = 'it''s'"),
        (
            "spark",
            "t.a = 1L AND (t.x = 2 OR 3 < t.t.a)",
            "`a` = 1 AND (`t`.`x` = 2 OR `t`.`a` > 3)",
        ),
        ("spark", "a NOT IN (1, NULL) AND d > 1D", "NOT (`a` IN (1, NULL)) AND `d` > 1"),
        (
            "trino",
            "((d BETWEEN 1E0 AND 2) AND (m = DECIMAL '1.5'))",
            "`d` >= 1E0 AND `d` <= 2 AND `m` = 1.5",
        ),
        (
            "trino",
            "at < TIMESTAMP '2026-01-01 00:00:00 UTC'",
            "`at` < TIMESTAMP '2026-01-01 00:00:00+00:00'",
        ),
        ("spark", "wall < '2026-01-01'", "`wall` < TIMESTAMP '2026-01-01 00:00:00'"),
    ] {
        assert_eq!(filter(dialect, condition).unwrap(), expected);
    }
}

#[test]
fn conditions_with_another_meaning_are_refused() {
    for (dialect, condition, expected) in [
        ("spark", "s = 'it''s'", "doubled quote"),
        ("spark", r"s LIKE 'a\_'", "backslash"),
        ("spark", "s = '${x}'", "variable"),
        ("spark", "a = 1 -- \\\nOR true", "comment"),
        ("spark", "a = 1 /* /* */ OR true -- */", "comment"),
        ("spark", "a = '1'", "implicit cast"),
        ("spark", "f = 0.1", "32-bit"),
        ("spark", "d NOT IN (0, 1)", "zero"),
        ("spark", "m = 0.12345678901", "38 digits"),
        ("spark", "at > DATE '2026-01-01'", "time zone"),
        ("spark", "wall > TIMESTAMP '2026-01-01 00:00:00'", "time zone"),
        ("spark", "at > TIMESTAMP_NTZ '2026-01-01 00:00:00Z'", "time zone"),
        ("spark", "wall IN ('2026-01-01')", "implicit cast"),
        ("spark", "day > current_date - 7", "session"),
        ("spark", "s = current_recipient('x')", "function current_recipient()"),
        ("trino", "at > TIMESTAMP '2026-01-01 00:00:00'", "time zone"),
        ("trino", "d > 1 OR d < 0", "NaN"),
        ("trino", "d = d", "NaN"),
        ("trino", "a = DECIMAL '1 OR true'", "implicit cast"),
        ("flink", "true", "dialect 'flink'"),
    ] {
        let error = filter(dialect, condition).unwrap_err();
        assert!(error.contains(expected), "{condition}: {error}");
    }
}

#[test]
fn refusals_name_the_construct() {
    for (columns, sql, expected) in [
        ("a", "SELECT a FROM t JOIN u", "JOIN"),
        ("a", "SELECT a FROM t, u", "JOIN"),
        ("a", "SELECT DISTINCT a FROM t", "DISTINCT"),
        ("a", "SELECT max(a) FROM t GROUP BY b", "GROUP BY"),
        ("a", "SELECT a FROM t LIMIT 1", "LIMIT"),
        ("a", "SELECT a FROM t VERSION AS OF 1", "AS OF"),
        ("a", "SELECT a FROM (SELECT a FROM t)", "subquery"),
        ("a", "SELECT abs(a) FROM t", "function abs()"),
        ("a", "SELECT a * 2 FROM t", "operator *"),
        ("a", "SELECT \"a\" FROM t", "constant"),
        ("a", "SELECT t.x FROM t", "nested field"),
        ("a", "SELECT t.* FROM t q", "struct"),
        ("a", "SELECT a, b FROM t", "2 columns"),
        ("a b", "SELECT a, a FROM t", "twice"),
        ("a A", "SELECT a, b FROM t", "not unique"),
        ("a:int", "SELECT a FROM t", "another type"),
        ("t:{a}", "SELECT t FROM t", "another type"),
    ] {
        let error = translate("spark", columns, sql).unwrap_err();
        assert!(error.contains(expected), "{sql}: {error}");
    }
    for other in ["SELECT a FROM t WHERE a > 1", "SELECT a FROM u"] {
        let both = metadata("a", &[("spark", "SELECT a FROM t"), ("trino", other)], |_| {});
        assert_eq!(bind(&both).unwrap_err(), DIALECTS_DIFFER);
    }
}

#[test]
fn a_table_of_another_catalog_is_not_taken_for_a_local_one() {
    for (dialect, default_catalog, table, expected) in [
        ("spark", None, "T", "n/T"),
        ("spark", None, "w.m.t", "m/t w/m/t"),
        ("spark", None, "other.n.t", "other/n/t"),
        ("spark", Some("spark_catalog"), "n.t", ""),
        ("spark", Some("spark_catalog"), "declared.n.t", "n/t"),
        ("trino", Some("lake"), "Lake.\"N.m\".T", "n/m/t"),
        ("trino", Some("lake"), "hive.n.t", ""),
    ] {
        let view = metadata("a", &[(dialect, &format!("SELECT a FROM {table}"))], |view| {
            view["properties"][CATALOG_PROPERTY] = json!("declared");
            if let Some(name) = default_catalog {
                view["versions"][0]["default-catalog"] = json!(name);
            }
        });
        let tables = ViewQuery::parse(&view, "w").map(|query| query.tables()).unwrap_or_default();
        let names =
            tables.iter().map(|(namespace, name)| format!("{}/{name}", namespace.join("/")));
        assert_eq!(Vec::from_iter(names).join(" "), expected, "{table}");
    }
}

#[test]
fn a_query_may_end_anywhere() {
    let sql = "SELECT /* é */ `t`.a AS é -- é\nFROM n.t WHERE s = 'é' AND at > TIMESTAMP '2026-01-01 00:00:00Z' § t.*";
    for (end, _) in sql.char_indices() {
        for dialect in ["spark", "trino"] {
            assert!(
                translate(dialect, "a", &sql[..end]).iter().all(|found| found.columns == ["a"])
            );
        }
    }
}
