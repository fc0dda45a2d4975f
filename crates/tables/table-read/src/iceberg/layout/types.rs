//! Whether recipients can read the type that a file stores as the type that the table has.

use arrow::datatypes::{DataType, TimeUnit};
use lakeport_iceberg_format::SimpleType;

/// How a stored type relates to the type of its column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fit {
    Same,
    /// Readers convert it or fail, but never return other values.
    Cast {
        /// Whether Spark before version 4 may fail on it.
        fails_in_spark_3: bool,
    },
    /// Like `Cast`, but the Python client has no conversion for it in the delta format.
    ParquetFormatOnly,
    /// Iceberg readers convert it, but some recipients would return the stored values unconverted.
    Misread,
    /// No type promotion leads from it to the column's type.
    Incompatible,
}

pub(super) fn fit(column: SimpleType, stored: &DataType) -> Fit {
    use DataType as D;
    use SimpleType as T;
    let cast = |fails_in_spark_3| Fit::Cast { fails_in_spark_3 };
    match (column, stored) {
        (T::Boolean, D::Boolean)
        | (T::Int, D::Int32)
        | (T::Long, D::Int64)
        | (T::Float, D::Float32)
        | (T::Double, D::Float64)
        | (T::Date, D::Date32)
        | (T::String, D::Utf8)
        | (T::Binary, D::Binary)
        | (T::Timestamp, D::Timestamp(TimeUnit::Microsecond, None))
        | (T::TimestampTz, D::Timestamp(TimeUnit::Microsecond, Some(_))) => Fit::Same,
        (T::Int, D::Int8 | D::Int16) => cast(false),
        (T::Long, D::Int8 | D::Int16 | D::Int32)
        | (T::Double, D::Float32)
        | (T::Timestamp, D::Date32) => cast(true),
        (T::Timestamp | T::TimestampTz, D::Timestamp(unit, _)) => {
            cast(*unit == TimeUnit::Nanosecond)
        }
        (T::Decimal { precision, scale }, D::Decimal128(digits, stored_scale))
            if i16::from(scale) == i16::from(*stored_scale) && *digits <= precision =>
        {
            if *digits == precision { Fit::Same } else { cast(true) }
        }
        (T::Int | T::Long, D::UInt8 | D::UInt16)
        | (T::Long, D::UInt32)
        | (T::Binary, D::FixedSizeBinary(_))
        | (_, D::Null) => Fit::ParquetFormatOnly,
        (T::String, D::Binary)
        | (T::Binary, D::Utf8)
        | (T::Int, D::UInt32)
        | (T::Long, D::UInt64) => Fit::Misread,
        _ => Fit::Incompatible,
    }
}
