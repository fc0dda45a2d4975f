//! Translates an Iceberg view into one table, its columns with their new names, and a row filter.
//!
//! **Invariant:** the result has the rows that the view has in its engine, in every time zone. Anything else is an
//! error for the owner that names the construct. `docs/reference/restrictions.md` has the rules.

mod filter;
#[cfg(test)]
mod tests;

use lakeport_iceberg_format::{Column, ColumnType, Json, Schema, SimpleType, ViewMetadata};
use lakeport_predicate::sql::select::{self, Item, Name, Select};
use lakeport_predicate::sql::{Dialect, parse_filter};
use std::collections::{BTreeMap, HashMap, HashSet};

/// The view property that says what the engine calls this warehouse.
const CATALOG_PROPERTY: &str = "lakeport.catalog";
/// Where Spark records the names of the query's columns, before the view's aliases.
const QUERY_COLUMNS_PROPERTY: &str = "spark.query-column-names";
const RECREATE: &str = "create the view again with CREATE OR REPLACE VIEW";
const DIALECTS_DIFFER: &str =
    "its queries for Spark and Trino differ; make them equal, or remove one";

/// The current version of a view that reads one table.
#[derive(Clone, Debug)]
pub struct ViewQuery {
    /// One for each supported dialect that the view has, and at least one.
    selects: Vec<Select>,
    schema: Schema,
    query_columns: Vec<String>,
    default_namespace: Name,
    /// The names that mean the view's own warehouse.
    own_catalogs: Vec<String>,
    /// The default catalog, if it is not among them.
    other_catalog: Option<String>,
    assumed_catalog: Option<String>,
}

/// What a view gives of its table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ViewSelection {
    /// Top-level columns of the table, in the view's order. Never empty.
    pub columns: Vec<String>,
    /// The view's names for them, where these differ.
    pub renamed_columns: BTreeMap<String, String>,
    /// A row filter on the table's columns, in a form that does not depend on the query's layout. Empty for all rows.
    pub row_filter: String,
}

fn is_same_name(a: &str, b: &str) -> bool {
    a.to_lowercase() == b.to_lowercase()
}

impl ViewQuery {
    /// Parses a view of this warehouse.
    pub fn parse(view: &ViewMetadata, warehouse: &str) -> Result<Self, String> {
        let version = view.current_version();
        let mut selects = Vec::new();
        for (dialect, text) in version.queries() {
            match dialect.to_ascii_lowercase().as_str() {
                "spark" => selects.push(select::parse(text, Dialect::Spark)?),
                "trino" => selects.push(select::parse(text, Dialect::Trino)?),
                _ => {}
            }
        }
        if selects.is_empty() {
            let dialects =
                Vec::from_iter(version.queries().into_iter().map(|query| query.0)).join(", ");
            return Err(format!(
                "it uses the SQL dialect '{dialects}'; create it with Spark or Trino"
            ));
        }
        let json = version.json();
        let properties = view.properties();
        let default_namespace = match json.get("default-namespace") {
            Some(Json::Array(levels)) => {
                levels.iter().filter_map(Json::as_str).map(str::to_owned).collect()
            }
            _ => Vec::new(),
        };
        let default_catalog = json.get("default-catalog").and_then(Json::as_str).map(str::to_owned);
        let mut own_catalogs = vec![warehouse.to_owned()];
        own_catalogs.extend(properties.get(CATALOG_PROPERTY).cloned());
        // Trino always records the session's catalog. Spark records it only if it is not the view's own.
        let mut assumed_catalog = None;
        if let Some(trino) = selects.iter().find(|select| select.dialect == Dialect::Trino) {
            let named = trino.table.first().filter(|_| trino.table.len() > 2);
            assumed_catalog = named
                .or(default_catalog.as_ref())
                .filter(|name| !own_catalogs.contains(name))
                .cloned();
            own_catalogs.extend(default_catalog.clone());
        }
        let schema = view.schemas().iter().find(|schema| schema.id() == version.schema_id);
        let query_columns = properties.get(QUERY_COLUMNS_PROPERTY).into_iter();
        let query = Self {
            schema: schema.ok_or("it has no schema")?.clone(),
            query_columns: query_columns
                .flat_map(|all| all.split(','))
                .map(str::to_owned)
                .collect(),
            other_catalog: default_catalog.filter(|name| !own_catalogs.contains(name)),
            assumed_catalog,
            selects,
            default_namespace,
            own_catalogs,
        };
        if !query.tables().is_empty() {
            Ok(query)
        } else if query.tables_of(&query.selects[0]).is_empty() {
            Err(query.missing_table())
        } else {
            Err(DIALECTS_DIFFER.to_owned())
        }
    }

    /// The catalog of a Trino query's table, if nothing shows that it is the view's warehouse.
    pub fn assumed_catalog(&self) -> Option<&str> {
        self.assumed_catalog.as_deref()
    }

    /// The namespaces and names in the view's warehouse that the query may mean. There are two if the first part of the
    /// table's name can be a catalog or a namespace.
    pub fn tables(&self) -> Vec<(Vec<String>, String)> {
        let mut tables = self.tables_of(&self.selects[0]);
        tables.retain(|table| {
            self.selects.iter().all(|select| self.tables_of(select).contains(table))
        });
        tables
    }

    fn tables_of(&self, select: &Select) -> Vec<(Name, String)> {
        let Some((table, written)) = select.table.split_last() else {
            return Vec::new();
        };
        let is_trino = select.dialect == Dialect::Trino;
        let mut namespaces = Vec::<&[String]>::new();
        if written.len() > 1 && self.own_catalogs.contains(&written[0]) {
            namespaces.push(&written[1..]);
        }
        if self.other_catalog.is_none() && !(is_trino && written.len() > 1) {
            namespaces.push(if written.is_empty() { &self.default_namespace[..] } else { written });
        }
        let levels = |namespace: &[String]| -> Name {
            match namespace {
                // Trino has a nested namespace as one schema with dots in its name.
                [schema] if is_trino => schema.split('.').map(str::to_owned).collect(),
                _ => namespace.to_vec(),
            }
        };
        namespaces.retain(|namespace| !namespace.is_empty());
        namespaces.into_iter().map(|namespace| (levels(namespace), table.clone())).collect()
    }

    /// The error for a view none of whose [`Self::tables`] exists.
    pub fn missing_table(&self) -> String {
        let Select { table, dialect, .. } = &self.selects[0];
        let name = table.join(".");
        let catalog = table.first().filter(|_| table.len() > 2).or(self.other_catalog.as_ref());
        let Some(catalog) = catalog.filter(|catalog| !self.own_catalogs.contains(catalog)) else {
            return format!("it reads {name}, which is not a table of its warehouse");
        };
        let remedy = match dialect {
            Dialect::Trino => format!("run USE {catalog}.SCHEMA and {RECREATE}"),
            _ => {
                format!("run ALTER VIEW ... SET TBLPROPERTIES ('{CATALOG_PROPERTY}' = '{catalog}')")
            }
        };
        format!(
            "it reads {name} from the catalog '{catalog}'; if that is the engine's name for this warehouse, {remedy}"
        )
    }

    /// Resolves the query against the current schema of its table.
    pub fn bind(&self, table: &Schema) -> Result<ViewSelection, String> {
        let table = Tree::new(table);
        let selection = self.bind_one(&self.selects[0], &table)?;
        for other in &self.selects[1..] {
            if self.bind_one(other, &table)? != selection {
                return Err(DIALECTS_DIFFER.to_owned());
            }
        }
        Ok(selection)
    }

    fn bind_one(&self, select: &Select, table: &Tree<'_>) -> Result<ViewSelection, String> {
        let qualifier = match (&select.alias, select.table.len()) {
            (Some(alias), _) => vec![alias.clone()],
            (None, 1) => [&self.default_namespace[..], &select.table[..]].concat(),
            (None, _) => select.table.clone(),
        };
        let scope = Scope { table, qualifier, dialect: select.dialect };
        let view = Tree::new(&self.schema);
        let sources = self.sources(select, &scope, &view)?;
        let outputs = view.children(None);
        if sources.len() != outputs.len() || sources.is_empty() {
            let n_selected = sources.len();
            let n_declared = outputs.len();
            return Err(format!(
                "its query gives {n_selected} columns and its schema has {n_declared}; {RECREATE}"
            ));
        }
        let mut selection = ViewSelection::default();
        let mut selected = HashSet::new();
        let mut names = HashSet::new();
        for (&at, &output) in sources.iter().zip(outputs) {
            let source = table.columns[at].name;
            let name = view.columns[output].name;
            if !selected.insert(at) {
                return Err(format!("it selects column '{source}' twice; select it once"));
            }
            if name.is_empty() || !names.insert(name.to_lowercase()) {
                return Err(format!(
                    "its column name '{name}' is empty or not unique, ignoring case; rename the column"
                ));
            }
            if !table.has_type_of(at, &view, output) {
                return Err(format!(
                    "column '{source}' has another type in the table than in the view; {RECREATE}"
                ));
            }
            selection.columns.push(source.to_owned());
            if source != name {
                selection.renamed_columns.insert(source.to_owned(), name.to_owned());
            }
        }
        if let Some(filter) = &select.filter {
            selection.row_filter = scope.filter(filter)?;
            parse_filter(&selection.row_filter)
                .map_err(|why| format!("its WHERE clause is no valid row filter: {why}"))?;
        }
        Ok(selection)
    }

    /// The table's columns that the query selects.
    fn sources(
        &self,
        select: &Select,
        scope: &Scope<'_>,
        view: &Tree<'_>,
    ) -> Result<Vec<usize>, String> {
        let source = |item: &Item| -> Result<usize, String> {
            let Item::Column(name) = item else {
                return Err(
                    "it uses * on a struct or beside other columns; list the columns".to_owned()
                );
            };
            match scope.resolve(name)?[..] {
                [at] => Ok(at),
                _ => Err(format!(
                    "it selects the nested field {}; select the whole column, and withhold its other fields with \
                     --exclude-columns",
                    name.join(".")
                )),
            }
        };
        if !matches!(&select.items[..], [Item::Star(qualifier)] if scope.is_table(qualifier)) {
            return select.items.iter().map(source).collect();
        }
        // Spark expands the star anew and takes the first columns. After a drop, those include one that the view never had.
        let pairs = scope.table.children(None).iter().zip(view.children(None));
        let frozen = pairs.enumerate().map(|(position, (&at, &output))| {
            let now = scope.table.columns[at].name;
            let name = view.columns[output].name;
            let recorded = self.query_columns.get(position).map_or(name, String::as_str);
            if is_same_name(now, name) || is_same_name(now, recorded) {
                Ok(at)
            } else {
                Err(format!(
                    "its SELECT * now gives column '{now}' in place of '{recorded}'; {RECREATE}"
                ))
            }
        });
        frozen.collect()
    }
}

/// A schema, whose fields are identified by their positions in `columns`.
struct Tree<'a> {
    columns: Vec<Column<'a>>,
    by_parent: HashMap<Option<usize>, Vec<usize>>,
    /// By parent and lower-case name.
    by_name: HashMap<(Option<usize>, String), Vec<usize>>,
}

impl<'a> Tree<'a> {
    fn new(schema: &'a Schema) -> Self {
        let mut tree =
            Self { columns: schema.columns(), by_parent: HashMap::new(), by_name: HashMap::new() };
        for (at, column) in tree.columns.iter().enumerate() {
            tree.by_parent.entry(column.parent).or_default().push(at);
            tree.by_name.entry((column.parent, column.name.to_lowercase())).or_default().push(at);
        }
        tree
    }

    fn children(&self, parent: Option<usize>) -> &[usize] {
        self.by_parent.get(&parent).map(Vec::as_slice).unwrap_or_default()
    }

    fn named(&self, parent: Option<usize>, name: &str) -> &[usize] {
        self.by_name.get(&(parent, name.to_lowercase())).map(Vec::as_slice).unwrap_or_default()
    }

    /// Whether a field becomes the view's without a cast. A struct that has gained a field does not.
    fn has_type_of(&self, at: usize, view: &Tree<'_>, output: usize) -> bool {
        let kind = self.columns[at].kind;
        let declared = view.columns[output].kind;
        if let (ColumnType::Simple(a), ColumnType::Simple(b)) = (kind, declared) {
            return match (SimpleType::parse(a), SimpleType::parse(b)) {
                // Spark lacks these types, and recipients get them in the same form.
                (SimpleType::Uuid, SimpleType::String)
                | (SimpleType::Fixed, SimpleType::Binary) => true,
                (SimpleType::Other, _) => a.eq_ignore_ascii_case(b),
                (a, b) => a == b,
            };
        }
        let fields = self.children(Some(at));
        let outputs = view.children(Some(output));
        kind == declared
            && fields.len() == outputs.len()
            && fields.iter().zip(outputs).all(|(&at, &output)| {
                is_same_name(self.columns[at].name, view.columns[output].name)
                    && self.has_type_of(at, view, output)
            })
    }
}

/// What the names in a query refer to.
struct Scope<'a> {
    table: &'a Tree<'a>,
    /// The table's alias, or else its name.
    qualifier: Name,
    dialect: Dialect,
}

impl Scope<'_> {
    fn is_table(&self, qualifier: &[String]) -> bool {
        let mut pairs = qualifier.iter().rev().zip(self.qualifier.iter().rev());
        qualifier.len() <= self.qualifier.len() && pairs.all(|(a, b)| is_same_name(a, b))
    }

    /// The fields from the top level down. As in both engines, `t.a` is a column of table t before it is a field of struct t.
    fn resolve(&self, name: &[String]) -> Result<Vec<usize>, String> {
        let begins_at =
            |n: &usize| self.is_table(&name[..*n]) && !self.table.named(None, &name[*n]).is_empty();
        let mut path: Vec<usize> = Vec::new();
        for part in &name[(1..name.len()).rfind(begins_at).unwrap_or(0)..] {
            let parent = path.last().copied();
            let is_in_struct =
                parent.is_none_or(|at| self.table.columns[at].kind == ColumnType::Struct);
            match self.table.named(parent, part) {
                _ if !is_in_struct => {
                    return Err(format!(
                        "it uses {}, which is not a field of a struct",
                        name.join(".")
                    ));
                }
                [at] => path.push(*at),
                [] => {
                    return Err(format!(
                        "its table has no column '{}'; {RECREATE}",
                        name.join(".")
                    ));
                }
                _ => {
                    return Err(format!(
                        "several columns of its table are named '{part}', ignoring case; rename one"
                    ));
                }
            }
        }
        Ok(path)
    }
}
