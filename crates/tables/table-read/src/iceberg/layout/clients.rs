//! Warnings about files that are shared correctly, but that a widely used client is known to fail on.
//!
//! That client gets rewritten files instead. The Python client meant here is
//! delta-sharing 1.4, which reads the delta format with delta-kernel 0.22.

use super::Context;
use super::partitions::PartitionColumns;
use super::resolve::{Columns, Resolved};
use super::types::{Fit, fit};
use arrow::datatypes::{DataType, TimeUnit};
use lakeport_iceberg_format::{ColumnType, SimpleType};

/// The known failures on a snapshot.
pub(super) struct Failures {
    /// At most one of each kind: the same rewrite resolves all of them.
    pub(super) warnings: Vec<String>,
    /// The client that each is about.
    pub(super) clients: Vec<&'static str>,
    /// Whether one is of the Python client in the delta format.
    pub(super) in_kernel: bool,
    pub(super) in_spark_3: bool,
}

pub(super) fn failures(
    context: &Context<'_>,
    columns: &Columns<'_>,
    files: &[Resolved<'_>],
    partitions: &PartitionColumns,
) -> Failures {
    let readers = files.iter().map(|file| Reader { columns, file, partitions });
    let python = readers.clone().find_map(|reader| reader.python());
    // The Python client gets rewritten files of such a table anyway.
    let python = python.filter(|_| !columns.has_newer_type());
    let spark = readers.clone().find_map(|reader| reader.spark());
    let int96 = readers.clone().find_map(|reader| reader.int96());
    let (clients, warnings) = [("Python", &python), ("Spark", &spark), ("Python", &int96)]
        .into_iter()
        .filter_map(|(client, problem)| {
            Some((client, context.remedies.with_rewrite(problem.as_ref()?)))
        })
        .unzip();
    Failures { warnings, clients, in_kernel: python.is_some(), in_spark_3: spark.is_some() }
}

struct Reader<'a> {
    columns: &'a Columns<'a>,
    file: &'a Resolved<'a>,
    partitions: &'a PartitionColumns,
}

impl Reader<'_> {
    fn python(&self) -> Option<String> {
        let mut leaves = self.leaves();
        let unconverted = leaves.find(|(_, fit, _)| *fit == Fit::ParquetFormatOnly);
        let (at, why) = match unconverted {
            Some((at, _, stored)) => (at, format!("is stored as {stored}")),
            None => self.kernel_failure(None).map(|(at, why)| (at, why.into()))?,
        };
        Some(format!(
            "the Python client can fail in the delta format: {} {why}",
            self.describe_column(at)
        ))
    }

    fn spark(&self) -> Option<String> {
        let fails = Fit::Cast { fails_in_spark_3: true };
        let mut leaves = self.leaves();
        let (at, _, stored) = leaves.find(|(at, fit, stored)| {
            let has_zone = self.simple_type(*at) == Some(SimpleType::TimestampTz);
            *fit == fails && !(has_zone && self.is_int96(stored))
        })?;
        let subject = self.describe_column(at);
        Some(format!("Spark 3 can fail: {subject} is stored as {stored}"))
    }

    fn int96(&self) -> Option<String> {
        let (at, ..) = self.leaves().find(|(_, _, stored)| self.is_int96(stored))?;
        Some(format!(
            "the Python client is refused files with timestamps before 1678 or after 2261: {} is stored as INT96",
            self.describe_column(at)
        ))
    }

    fn is_int96(&self, stored: &DataType) -> bool {
        self.file.group.schema.has_int96
            && *stored == DataType::Timestamp(TimeUnit::Nanosecond, None)
    }

    fn describe_column(&self, at: usize) -> String {
        let path = self.columns.path(at);
        let uri = &self.file.group.example;
        format!("column '{path}' in data file '{uri}'")
    }

    fn simple_type(&self, at: usize) -> Option<SimpleType> {
        match self.columns.all[at].kind {
            ColumnType::Simple(name) => Some(SimpleType::parse(name)),
            _ => None,
        }
    }

    fn leaf(&self, at: usize) -> Option<(usize, Fit, &DataType)> {
        let stored = self.file.found[at]?.field.data_type();
        Some((at, fit(self.simple_type(at)?, stored), stored))
    }

    /// The primitive columns that are read from the file.
    fn leaves(&self) -> impl Iterator<Item = (usize, Fit, &DataType)> {
        let all = 0..self.columns.all.len();
        all.filter(|at| self.is_read(*at)).filter_map(|at| self.leaf(at))
    }

    fn is_read(&self, at: usize) -> bool {
        !self.partitions.contains(self.columns.all[at].id)
    }

    fn children(&self, parent: Option<usize>) -> impl Iterator<Item = usize> {
        let children = self.columns.children(parent).iter().copied();
        children.filter(|at| self.is_read(*at))
    }

    /// Whether the kernel has to cast, reorder or add anything inside a column, or at the top level.
    fn is_rebuilt(&self, parent: Option<usize>) -> bool {
        if let Some((_, fit, _)) = parent.and_then(|at| self.leaf(at)) {
            return fit != Fit::Same;
        }
        let mut last = None;
        self.children(parent).any(|at| match self.file.found[at] {
            Some(found) => {
                last.replace(found.position) > Some(found.position) || self.is_rebuilt(Some(at))
            }
            None => true,
        })
    }

    /// When the kernel rebuilds a struct, it rebuilds the lists of structs and the changed maps in it, and
    /// gets some of those wrong.
    fn kernel_failure(&self, parent: Option<usize>) -> Option<(usize, &'static str)> {
        if !self.is_rebuilt(parent) {
            return None;
        }
        self.children(parent).find_map(|at| {
            let is_nullable = self.file.found[at]?.field.is_nullable();
            match self.columns.all[at].kind {
                ColumnType::List => self.list_failure(at, is_nullable),
                ColumnType::Map if is_nullable && self.is_rebuilt(Some(at)) => {
                    Some((at, "is a map of an earlier type, which fails if it is null in any row"))
                }
                ColumnType::Struct | ColumnType::Map => self.kernel_failure(Some(at)),
                ColumnType::Simple(_) | ColumnType::Unknown => None,
            }
        })
    }

    fn list_failure(&self, list: usize, is_nullable: bool) -> Option<(usize, &'static str)> {
        let element = self.children(Some(list)).next()?;
        let kind = |at: usize| self.columns.all[at].kind;
        if kind(element) == ColumnType::Struct {
            return if is_nullable && !self.file.found[element]?.field.is_nullable() {
                Some((
                    list,
                    "is a list of required structs in a file of an earlier schema, which fails if it \
                     is null in any row",
                ))
            } else {
                self.kernel_failure(Some(element))
            };
        }
        if self.is_rebuilt(Some(element)) {
            return Some((list, "is a list of an earlier element type"));
        }
        let mut inner = element;
        while kind(inner) == ColumnType::List {
            inner = self.children(Some(inner)).next()?;
        }
        let why = "is a nested list of structs in a file of an earlier schema";
        (kind(inner) == ColumnType::Struct).then_some((list, why))
    }
}
