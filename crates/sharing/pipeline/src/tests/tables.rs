//! Random Delta tables. Every column name and every value of a marker column occurs nowhere else.

use super::Dice;
use super::types::{TYPES, Type};
use arrow::array::RecordBatch;
use arrow::datatypes::{DataType, Field, Fields, Schema};
use arrow::json::ReaderBuilder;
use lakeport_iceberg_format::DeletedRows;
use parquet::arrow::arrow_writer::ArrowWriterOptions;
use parquet::arrow::{ArrowWriter, PARQUET_FIELD_ID_META_KEY};
use parquet::file::metadata::KeyValue;
use parquet::file::properties::WriterProperties;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;

pub(super) struct Column {
    pub(super) name: String,
    physical: String,
    id: usize,
    pub(super) shape: Shape,
}

pub(super) enum Shape {
    Typed(&'static Type),
    Marker,
    Struct(Vec<Column>),
    List(Box<Column>),
    /// With markers as keys.
    Map(Box<Column>),
}

#[derive(Clone, Debug)]
pub(super) enum Cell {
    Null,
    Ranked(usize, &'static str),
    Marker(String),
    /// Fields, elements, or keys and values in turn.
    Nested(Vec<Cell>),
}

pub(super) type Row = Vec<Cell>;

pub(super) struct DataFile {
    pub(super) path: String,
    pub(super) rows: Vec<Row>,
    pub(super) deleted: DeletedRows,
}

pub(super) struct Table {
    pub(super) location: String,
    pub(super) columns: Vec<Column>,
    /// The first columns are the partition columns.
    pub(super) n_partitions: usize,
    mapping: &'static str,
    n_ids: usize,
    pub(super) files: Vec<DataFile>,
}

/// Whose names and types rows are given.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Side {
    Stored,
    Received,
}

impl Cell {
    pub(super) fn text(&self) -> Option<&str> {
        match self {
            Self::Ranked(_, text) => Some(text),
            Self::Marker(text) => Some(text),
            Self::Null | Self::Nested(_) => None,
        }
    }

    pub(super) fn markers(&self) -> BTreeSet<String> {
        match self {
            Self::Marker(text) => [text.clone()].into(),
            Self::Nested(all) => all.iter().flat_map(Self::markers).collect(),
            Self::Null | Self::Ranked(..) => BTreeSet::new(),
        }
    }

    /// A field of a null struct is null.
    pub(super) fn at<'a>(row: &'a [Self], path: &[usize]) -> &'a Self {
        match (&row[path[0]], &path[1..]) {
            (Self::Nested(fields), rest @ [_, ..]) => Self::at(fields, rest),
            (cell, _) => cell,
        }
    }
}

impl Column {
    fn random_cell(&self, dice: &Dice) -> Cell {
        let some = 0..dice.below(3);
        match &self.shape {
            _ if dice.one_in(6) => Cell::Null,
            Shape::Typed(kind) => {
                let (rank, text) = *dice.pick(&kind.values());
                Cell::Ranked(rank, text)
            }
            Shape::Marker => Cell::Marker(dice.marker()),
            Shape::Struct(all) => Cell::Nested(all.iter().map(|c| c.random_cell(dice)).collect()),
            Shape::List(element) => Cell::Nested(some.map(|_| element.random_cell(dice)).collect()),
            Shape::Map(value) => {
                let entry = |_| [Cell::Marker(dice.marker()), value.random_cell(dice)];
                Cell::Nested(some.flat_map(entry).collect())
            }
        }
    }

    fn name_for(&self, side: Side) -> &String {
        match side {
            Side::Stored => &self.physical,
            Side::Received => &self.name,
        }
    }

    /// Its logical and physical names, and those of the fields in it.
    pub(super) fn names(&self) -> Vec<String> {
        let mut names = vec![self.name.clone(), self.physical.clone()];
        match &self.shape {
            Shape::Struct(all) => names.extend(all.iter().flat_map(Self::names)),
            Shape::List(inner) | Shape::Map(inner) => names.extend(inner.names()),
            Shape::Typed(_) | Shape::Marker => {}
        }
        names
    }

    fn to_json(&self, cell: &Cell, side: Side) -> Value {
        match (&self.shape, cell) {
            (Shape::Typed(kind), Cell::Ranked(rank, _)) if kind.name == "boolean" => {
                json!(*rank == 1)
            }
            (Shape::Struct(all), Cell::Nested(cells)) => {
                let fields = all.iter().zip(cells);
                let fields =
                    fields.map(|(c, cell)| (c.name_for(side).clone(), c.to_json(cell, side)));
                fields.collect::<Map<_, _>>().into()
            }
            (Shape::List(element), Cell::Nested(cells)) => {
                cells.iter().map(|cell| element.to_json(cell, side)).collect()
            }
            (Shape::Map(value), Cell::Nested(cells)) => {
                let entry = |pair: &[Cell]| {
                    (pair[0].text().unwrap().to_owned(), value.to_json(&pair[1], side))
                };
                cells.chunks(2).map(entry).collect::<Map<_, _>>().into()
            }
            _ => json!(cell.text()),
        }
    }

    fn to_arrow(&self, side: Side) -> Field {
        let part =
            |name, inner: &Self| Field::new(name, inner.to_arrow(side).data_type().clone(), true);
        let kind = match &self.shape {
            Shape::Typed(kind) => kind.to_arrow(side == Side::Received),
            Shape::Marker => DataType::Utf8,
            Shape::Struct(all) => DataType::Struct(all.iter().map(|c| c.to_arrow(side)).collect()),
            Shape::List(element) => DataType::List(Arc::new(part("element", element))),
            Shape::Map(value) => {
                let parts = vec![Field::new("key", DataType::Utf8, false), part("value", value)];
                DataType::Map(Arc::new(Field::new_struct("key_value", parts, false)), false)
            }
        };
        let field = Field::new(self.name_for(side), kind, true);
        if self.name == self.physical {
            field
        } else {
            field.with_metadata(std::collections::HashMap::from([(
                PARQUET_FIELD_ID_META_KEY.to_owned(),
                self.id.to_string(),
            )]))
        }
    }

    fn to_delta(&self) -> Value {
        let kind = match &self.shape {
            Shape::Typed(kind) => json!(kind.name),
            Shape::Marker => json!("string"),
            Shape::Struct(all) => delta_schema(all),
            Shape::List(element) => {
                json!({"type": "array", "elementType": element.to_delta()["type"], "containsNull": true})
            }
            Shape::Map(value) => json!({"type": "map", "keyType": "string",
                "valueType": value.to_delta()["type"], "valueContainsNull": true}),
        };
        let metadata = if self.name == self.physical {
            json!({})
        } else {
            json!({"delta.columnMapping.id": self.id, "delta.columnMapping.physicalName": self.physical})
        };
        json!({"name": self.name, "type": kind, "nullable": true, "metadata": metadata})
    }

    /// Its null count, minimum and maximum. As in delta-rs, NaN is left out of the bounds.
    fn stats(&self, cells: &[&Cell]) -> [Option<Value>; 3] {
        let n_null = Some(json!(cells.iter().filter(|cell| matches!(cell, Cell::Null)).count()));
        let values = cells.iter().filter_map(|cell| match cell {
            Cell::Ranked(rank, text) if *text != "NaN" => Some((*rank, *text)),
            Cell::Marker(text) => Some((0, text.as_str())),
            _ => None,
        });
        let min = values.clone().min();
        let max = values.max();
        let [min, max] = match &self.shape {
            Shape::Typed(kind) => [min, max].map(|bound| kind.to_stat(bound?.1)),
            Shape::Marker => [min, max].map(|bound| Some(bound?.1.into())),
            Shape::Struct(all) => return stats_of(all, 0, cells).map(Some),
            Shape::List(_) | Shape::Map(_) => [None, None],
        };
        [n_null, min, max]
    }
}

fn delta_schema(columns: &[Column]) -> Value {
    json!({"type": "struct", "fields": columns.iter().map(Column::to_delta).collect::<Vec<_>>()})
}

/// Of the fields of some structs, from the one at `first` on.
fn stats_of(columns: &[Column], first: usize, structs: &[&Cell]) -> [Value; 3] {
    let mut all = [json!({}), json!({}), json!({})];
    for (at, column) in columns.iter().enumerate().skip(first) {
        let cells = structs.iter().map(|cell| Cell::at(std::slice::from_ref(*cell), &[0, at]));
        for (part, stat) in all.iter_mut().zip(column.stats(&cells.collect::<Vec<_>>())) {
            if let Some(stat) = stat {
                part[&column.physical] = stat;
            }
        }
    }
    all
}

impl Table {
    pub(super) fn random(dice: &Dice) -> Self {
        let mut table = Self {
            location: dice.marker(),
            columns: Vec::new(),
            n_partitions: dice.below(3),
            mapping: ["none", "name", "id"][dice.below(3)],
            n_ids: 0,
            files: Vec::new(),
        };
        for at in 0..table.n_partitions + 3 + dice.below(4) {
            let depth = if at < table.n_partitions { 0 } else { 2 };
            let column = table.random_column(dice, depth);
            table.columns.push(column);
        }
        table.files = (0..2 + dice.below(3)).map(|_| table.random_file(dice)).collect();
        table
    }

    fn random_column(&mut self, dice: &Dice, depth: usize) -> Column {
        let shape = match dice.below(if depth == 0 { 8 } else { 12 }) {
            0..6 => Shape::Typed(dice.pick(&TYPES)),
            6..8 => Shape::Marker,
            8..10 => {
                let fields = (0..=dice.below(3)).map(|_| self.random_column(dice, depth - 1));
                Shape::Struct(fields.collect())
            }
            10 => Shape::List(Box::new(self.random_column(dice, depth - 1))),
            _ => Shape::Map(Box::new(self.random_column(dice, depth - 1))),
        };
        let name = dice.marker();
        self.n_ids += 1;
        Column {
            physical: match self.mapping {
                "none" => name.clone(),
                _ => dice.marker(),
            },
            id: self.n_ids,
            name,
            shape,
        }
    }

    fn random_file(&self, dice: &Dice) -> DataFile {
        let (partitions, others) = self.columns.split_at(self.n_partitions);
        // An empty partition value is null.
        let partition = partitions.iter().map(|column| match column.random_cell(dice) {
            Cell::Ranked(_, "") => Cell::Null,
            cell => cell,
        });
        let partition: Row = partition.collect();
        let row = |_| {
            let cells = others.iter().map(|column| column.random_cell(dice));
            partition.iter().cloned().chain(cells).collect::<Row>()
        };
        let rows: Vec<Row> = (0..=dice.below(6)).map(row).collect();
        let folders = partition.iter().flat_map(Cell::markers).map(|marker| marker + "/");
        DataFile {
            path: folders.chain([dice.marker(), ".parquet".to_owned()]).collect(),
            deleted: DeletedRows::default(),
            rows,
        }
    }

    /// Some columns of some rows.
    pub(super) fn batch(&self, columns: &[usize], rows: &[&Row], side: Side) -> RecordBatch {
        let columns = columns.iter().map(|at| (*at, &self.columns[*at]));
        let fields: Fields = columns.clone().map(|(_, c)| c.to_arrow(side)).collect();
        let object = |row: &&Row| -> Map<String, Value> {
            let cells = columns.clone();
            cells.map(|(at, c)| (c.name_for(side).clone(), c.to_json(&row[at], side))).collect()
        };
        let builder = ReaderBuilder::new(Arc::new(Schema::new(fields)));
        let mut decoder = builder.build_decoder().unwrap();
        decoder.serialize(&rows.iter().map(object).collect::<Vec<_>>()).unwrap();
        decoder.flush().unwrap().unwrap()
    }

    /// A data file with small row groups. Its footer names every column, as those of Iceberg, Spark and pandas do.
    #[expect(clippy::disallowed_methods, reason = "imitates another writer")]
    pub(super) fn parquet(&self, file: &DataFile) -> Vec<u8> {
        let columns: Vec<usize> = (self.n_partitions..self.columns.len()).collect();
        let batch = self.batch(&columns, &file.rows.iter().collect::<Vec<_>>(), Side::Stored);
        let note =
            KeyValue::new("iceberg.schema".to_owned(), delta_schema(&self.columns).to_string());
        let properties = WriterProperties::builder()
            .set_max_row_group_row_count(Some(3))
            .set_key_value_metadata(Some(vec![note]));
        let options = ArrowWriterOptions::new()
            .with_properties(properties.build())
            .with_skip_arrow_metadata(true);
        let mut writer =
            ArrowWriter::try_new_with_options(Vec::new(), batch.schema(), options).unwrap();
        writer.write(&batch).unwrap();
        writer.into_inner().unwrap()
    }

    /// The protocol and the metadata. A property and the description name every column.
    pub(super) fn head(&self) -> [Value; 2] {
        let features = ["columnMapping", "deletionVectors", "timestampNtz"];
        let names: Vec<&str> = self.columns.iter().map(|c| c.name.as_str()).collect();
        let configuration = json!({
            "delta.columnMapping.mode": self.mapping,
            "delta.columnMapping.maxColumnId": self.n_ids.to_string(),
            "delta.enableDeletionVectors": "true",
            "note": names.join(" "),
        });
        [
            json!({"protocol": {"minReaderVersion": 3, "minWriterVersion": 7,
                "readerFeatures": features, "writerFeatures": features}}),
            json!({"metaData": {"id": self.location, "format": {"provider": "parquet", "options": {}},
                "schemaString": delta_schema(&self.columns).to_string(), "description": names.join(" "),
                "partitionColumns": names[..self.n_partitions], "configuration": configuration}}),
        ]
    }

    /// What the actions `add` and `remove` say of a file, apart from its deletion vector.
    pub(super) fn action(&self, file: &DataFile, size: usize) -> Value {
        let partitions = self.columns[..self.n_partitions].iter().zip(&file.rows[0]);
        let partitions =
            partitions.map(|(column, cell)| (column.physical.clone(), json!(cell.text())));
        let rows: Vec<Cell> = file.rows.iter().cloned().map(Cell::Nested).collect();
        let rows: Vec<&Cell> = rows.iter().collect();
        let [n_null, min, max] = stats_of(&self.columns, self.n_partitions, &rows);
        let stats = json!({"numRecords": rows.len(), "nullCount": n_null, "minValues": min, "maxValues": max});
        json!({"path": file.path, "size": size, "modificationTime": 1, "dataChange": true,
            "partitionValues": partitions.collect::<Map<_, _>>(), "stats": stats.to_string()})
    }
}
