use super::bounds::{FileFacts, PrunedColumn, Values};
use super::columnar::{ColumnBounds, Extent};
use super::literal::LiteralRange;
use super::{ColumnRef, Comparison, Predicate, Value, ValueType, json, sql};
use crate::kernel::{FileBatch, FileRow};
use crate::limits::{COMPARISONS_MAX, HINT_TEXT_MAX};
use crate::schema::TableSchema;
use std::cmp::Ordering;
use std::sync::Arc;

/// Columns of one query whose bounds are taken from the file index. Hints on further ones are evaluated file by file.
const INDEXED_COLUMNS_MAX: usize = 16;

/// Skips files that certainly have no row that a query wants.
#[derive(Clone, Debug, Default)]
pub struct Pruning {
    predicates: Vec<Bound>,
    /// Those that [`Self::candidates`] needs.
    columns: Vec<PrunedColumn>,
    needs_stats: bool,
    n_comparisons: usize,
}

/// A predicate whose columns are resolved and whose literals are parsed.
#[derive(Clone, Debug)]
enum Bound {
    Compare { column: BoundColumn, comparison: Comparison, literal: LiteralRange },
    IsNull(BoundColumn),
    And(Vec<Bound>),
    Or(Vec<Bound>),
    Not(Box<Bound>),
    Unknown,
}

#[derive(Clone, Debug)]
struct BoundColumn {
    column: PrunedColumn,
    /// A `long` that the client casts to `int`: larger values wrap around or become null.
    is_narrowed: bool,
    /// Its index in [`Pruning::columns`].
    indexed: Option<usize>,
}

/// Whether a predicate may be true, and whether it may be false, for some row of a file. For null it is neither.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct MayBe {
    yes: bool,
    no: bool,
}

impl MayBe {
    const ANYTHING: Self = Self::new(true, true);
    const TRUE: Self = Self::new(true, false);
    const FALSE: Self = Self::new(false, true);
    pub(super) const NULL: Self = Self::new(false, false);

    pub(super) const fn new(yes: bool, no: bool) -> Self {
        Self { yes, no }
    }

    fn negated(self) -> Self {
        Self::new(self.no, self.yes)
    }

    fn and(self, other: Self) -> Self {
        Self::new(self.yes & other.yes, self.no | other.no)
    }

    fn or(self, other: Self) -> Self {
        Self::new(self.yes | other.yes, self.no & other.no)
    }
}

impl Pruning {
    /// Hints that are looked at; each is one comparison or more.
    pub const HINTS_MAX: usize = COMPARISONS_MAX;

    /// From the hints of a query. Parts that are not understood skip nothing, and neither does a hint that exceeds
    /// the limits together with those before it.
    pub fn new(schema: &TableSchema, sql_hints: &[String], json_hints: Option<&str>) -> Self {
        type Parse = fn(&str) -> Predicate;
        let json = json_hints.map(|hint| (hint, json::parse as Parse));
        let sql = sql_hints.iter().map(|hint| (hint.as_str(), sql::parse_hint as Parse));
        let mut text_left = HINT_TEXT_MAX;
        let hints = json.into_iter().chain(sql).take(Self::HINTS_MAX);
        let predicates = hints.filter_map(|(hint, parse)| {
            text_left = text_left.checked_sub(hint.len())?;
            Some(parse(hint))
        });
        Self::of_predicates(schema, predicates)
    }

    /// The same from parsed predicates, all of which a wanted row satisfies.
    pub fn of_predicates(schema: &TableSchema, all: impl IntoIterator<Item = Predicate>) -> Self {
        let mut this = Self::default();
        for predicate in all {
            let n_comparisons = this.n_comparisons + predicate.size();
            if predicate != Predicate::Unknown && n_comparisons <= COMPARISONS_MAX {
                this.n_comparisons = n_comparisons;
                let bound = this.bind(schema, predicate);
                this.predicates.push(bound);
            }
        }
        this
    }

    /// Comparisons that are made for a file, at most: what [`Self::keeps`] costs.
    pub fn n_comparisons(&self) -> usize {
        self.n_comparisons
    }

    /// Whether every file is kept.
    pub fn is_empty(&self) -> bool {
        self.predicates.iter().all(|p| matches!(p, Bound::Unknown))
    }

    fn bind(&mut self, schema: &TableSchema, predicate: Predicate) -> Bound {
        let mut bind_all = |all: Vec<Predicate>| -> Vec<Bound> {
            all.into_iter().map(|p| self.bind(schema, p)).collect()
        };
        let bound = match predicate {
            Predicate::And(all) => Some(Bound::And(bind_all(all))),
            Predicate::Or(all) => Some(Bound::Or(bind_all(all))),
            Predicate::In(column, literals) => {
                let equal = |literal| Predicate::Compare {
                    column: column.clone(),
                    comparison: Comparison::Equal,
                    literal,
                };
                Some(Bound::Or(bind_all(literals.into_iter().map(equal).collect())))
            }
            Predicate::Not(inner) => Some(Bound::Not(Box::new(self.bind(schema, *inner)))),
            Predicate::Compare { column, comparison, literal } => {
                self.resolve(schema, &column).and_then(|column| {
                    Some(Bound::Compare {
                        literal: literal.range(column.column.kind)?,
                        column,
                        comparison,
                    })
                })
            }
            Predicate::IsNull(column) => self.resolve(schema, &column).map(Bound::IsNull),
            Predicate::CompareColumns(..)
            | Predicate::Like(..)
            | Predicate::Constant(_)
            | Predicate::Unknown => None,
        };
        bound.unwrap_or(Bound::Unknown)
    }

    fn resolve(&mut self, schema: &TableSchema, name: &ColumnRef) -> Option<BoundColumn> {
        let (found, cast) = match name {
            ColumnRef::Sql(path) => (schema.column(path)?, None),
            // Spark names top-level columns only, and their names may contain dots.
            ColumnRef::Json(name, cast) => {
                let nested = || {
                    let path: Vec<String> = name.split('.').map(str::to_owned).collect();
                    schema.column(&path)
                };
                let top_level = schema.column(std::slice::from_ref(name));
                (top_level.or_else(nested)?, Some(*cast))
            }
        };
        let column = PrunedColumn::new(schema, found)?;
        if cast.is_some_and(|cast| !cast.preserves(column.kind)) {
            return None;
        }
        self.needs_stats |= !column.is_partition;
        let is_narrowed = cast == Some(ValueType::Int) && found.type_name == "long";
        let is_wanted = !is_narrowed && self.columns.len() < INDEXED_COLUMNS_MAX;
        if is_wanted && !self.columns.contains(&column) {
            self.columns.push(column.clone());
        }
        let indexed = self.columns.iter().position(|other| *other == column);
        Some(BoundColumn { indexed: indexed.filter(|_| !is_narrowed), is_narrowed, column })
    }

    pub(crate) fn columns(&self) -> &[PrunedColumn] {
        &self.columns
    }

    /// Which files may have matching rows, given their bounds for each of [`Self::columns`].
    pub(crate) fn candidates(&self, bounds: &[Arc<ColumnBounds>], n_files: usize) -> Vec<bool> {
        let all = vec![MayBe::TRUE; n_files];
        let all = fold(&self.predicates, bounds, Extent::EachFile, all, MayBe::and);
        all.iter().map(|file| file.yes).collect()
    }

    /// Whether the bounds of all files together show that none is among the [`Self::candidates`].
    pub(crate) fn rules_out_all(&self, bounds: &[Arc<ColumnBounds>]) -> bool {
        !fold(&self.predicates, bounds, Extent::Whole, vec![MayBe::TRUE], MayBe::and)[0].yes
    }

    /// Which files of a batch may have matching rows.
    pub fn keep<'a>(&'a self, batch: &'a FileBatch) -> impl Iterator<Item = bool> + 'a {
        batch.rows().map(|row| self.keeps(&row))
    }

    /// Whether a file's bounds leave room for a row for which a predicate is false.
    pub fn may_fail(&self, row: &FileRow<'_>) -> bool {
        let file = FileFacts::new(row, self.needs_stats);
        self.is_empty() || self.predicates.iter().any(|predicate| predicate.on(&file).no)
    }

    /// Whether a file may have matching rows.
    pub fn keeps(&self, row: &FileRow<'_>) -> bool {
        if self.is_empty() {
            return true;
        }
        let file = FileFacts::new(row, self.needs_stats);
        self.predicates.iter().all(|predicate| predicate.on(&file).yes)
    }
}

impl BoundColumn {
    /// `None` when the client's cast may change the file's values.
    fn values(&self, file: &FileFacts<'_, '_>) -> Option<Values> {
        let values = self.column.values(file);
        let fits = |bound: &Option<Value>| matches!(bound, Some(Value::Int(n)) if i32::try_from(*n).is_ok());
        let is_kept = !values.may_be_value || (fits(&values.min) && fits(&values.max));
        (!self.is_narrowed || is_kept).then_some(values)
    }
}

impl Bound {
    fn on(&self, file: &FileFacts<'_, '_>) -> MayBe {
        match self {
            Self::Unknown => MayBe::ANYTHING,
            Self::Not(inner) => inner.on(file).negated(),
            Self::And(all) => all.iter().map(|p| p.on(file)).fold(MayBe::TRUE, MayBe::and),
            Self::Or(all) => all.iter().map(|p| p.on(file)).fold(MayBe::FALSE, MayBe::or),
            Self::IsNull(column) => column.values(file).map_or(MayBe::ANYTHING, |values| {
                MayBe::new(values.may_be_null, values.may_be_value)
            }),
            Self::Compare { column, comparison, literal } => {
                let Some(values) = column.values(file) else {
                    return MayBe::ANYTHING;
                };
                let is_excluded = *comparison == Comparison::Equal
                    && literal.low == literal.high
                    && column.column.excludes(file, &literal.low);
                if is_excluded { MayBe::FALSE } else { compare(&values, *comparison, literal) }
            }
        }
    }

    /// As [`Self::on`], for many files at once.
    fn on_all(&self, bounds: &[Arc<ColumnBounds>], extent: Extent, n_files: usize) -> Vec<MayBe> {
        let each = |value: MayBe| vec![value; n_files];
        let known = match self {
            Self::Unknown => None,
            Self::Not(inner) => {
                let inner = inner.on_all(bounds, extent, n_files).into_iter();
                Some(inner.map(MayBe::negated).collect())
            }
            Self::And(all) => Some(fold(all, bounds, extent, each(MayBe::TRUE), MayBe::and)),
            Self::Or(all) => Some(fold(all, bounds, extent, each(MayBe::FALSE), MayBe::or)),
            Self::IsNull(column) => column.indexed.map(|at| bounds[at].null_tests(extent)),
            Self::Compare { column, comparison, literal } => {
                column.indexed.map(|at| bounds[at].compare(extent, *comparison, literal))
            }
        };
        known.unwrap_or_else(|| each(MayBe::ANYTHING))
    }
}

/// Combines the results of predicates with those in `files`.
fn fold(
    predicates: &[Bound],
    bounds: &[Arc<ColumnBounds>],
    extent: Extent,
    mut files: Vec<MayBe>,
    combine: impl Fn(MayBe, MayBe) -> MayBe,
) -> Vec<MayBe> {
    for predicate in predicates {
        let results = predicate.on_all(bounds, extent, files.len());
        for (file, result) in files.iter_mut().zip(results) {
            *file = combine(*file, result);
        }
    }
    files
}

fn compare(values: &Values, comparison: Comparison, literal: &LiteralRange) -> MayBe {
    if !values.may_be_value {
        return MayBe::NULL;
    }
    let low = values.min.as_ref().and_then(|v| v.compare(&literal.high));
    let high = values.max.as_ref().and_then(|v| v.compare(&literal.low));
    verdict(low, high, values.may_be_nan, comparison)
}

/// `low` is how a file's minimum compares with the literal's upper end, and `high` its maximum with the lower end.
#[inline]
pub(super) fn verdict(
    low: Option<Ordering>,
    high: Option<Ordering>,
    nan: bool,
    comparison: Comparison,
) -> MayBe {
    // Whether there may be values below, above and at the literal.
    let below = low.is_none_or(Ordering::is_lt);
    let above = high.is_none_or(Ordering::is_gt);
    let at = low.is_none_or(Ordering::is_le) && high.is_none_or(Ordering::is_ge);
    // NaN is greater than every number in Spark and DuckDB, and unordered in pandas and Arrow.
    match comparison {
        Comparison::Equal => MayBe::new(at, below || above || nan),
        Comparison::NotEqual => MayBe::new(below || above || nan, at),
        Comparison::Less => MayBe::new(below, at || above || nan),
        Comparison::LessOrEqual => MayBe::new(below || at, above || nan),
        Comparison::Greater => MayBe::new(above || nan, at || below || nan),
        Comparison::GreaterOrEqual => MayBe::new(above || at || nan, below || nan),
    }
}
