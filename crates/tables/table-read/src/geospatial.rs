//! The types `geometry` and `geography`, as Iceberg, Delta and Parquet name them. All three store the values as WKB.

use parquet::basic::{EdgeInterpolationAlgorithm, LogicalType};

/// Longitude and latitude on WGS 84.
const DEFAULT_CRS: &str = "OGC:CRS84";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GeoType<'a> {
    /// The coordinate reference system, unless it is the default.
    crs: Option<&'a str>,
    /// `None` for a geometry, whose edges are straight.
    edges: Option<EdgeInterpolationAlgorithm>,
}

/// Some clients quote a type's parameters.
fn parameter(text: &str) -> &str {
    text.trim().trim_matches(['\'', '"'])
}

impl<'a> GeoType<'a> {
    /// Parses the name of a type in either table format. Returns `None` for other types, and for an unknown algorithm.
    pub fn parse(name: &'a str) -> Option<Self> {
        let (base, parameters) = match name.split_once('(') {
            Some((base, rest)) => (base.trim_end(), rest.strip_suffix(')')?),
            None => (name, ""),
        };
        let (crs, edges) = if base.eq_ignore_ascii_case("geometry") {
            (parameters, None)
        } else if base.eq_ignore_ascii_case("geography") {
            let (crs, edges) = parameters.rsplit_once(',').unwrap_or((parameters, "spherical"));
            (crs, Some(parameter(edges).parse().ok()?))
        } else {
            return None;
        };
        let crs = parameter(crs);
        let is_default = crs.is_empty() || crs.eq_ignore_ascii_case(DEFAULT_CRS);
        Some(Self { crs: (!is_default).then_some(crs), edges })
    }

    /// Delta requires all parameters.
    pub fn delta_name(self) -> String {
        let crs = self.crs.unwrap_or(DEFAULT_CRS);
        match self.edges {
            None => format!("geometry({crs})"),
            Some(edges) => format!("geography({crs}, {})", edges.to_string().to_lowercase()),
        }
    }

    /// Defaults are omitted, because Iceberg clients disagree about the quoting of parameters.
    pub fn iceberg_name(self) -> String {
        match (self.crs, self.edges) {
            (None, None) => "geometry".to_owned(),
            (None, Some(EdgeInterpolationAlgorithm::SPHERICAL)) => "geography".to_owned(),
            _ => self.delta_name(),
        }
    }

    pub fn logical_type(self) -> LogicalType {
        let crs = self.crs.map(str::to_owned);
        match self.edges {
            None => LogicalType::geometry(crs),
            edges => LogicalType::geography(crs, edges),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delta_names_have_all_parameters() {
        for (name, expected) in [
            ("geometry", Some("geometry(OGC:CRS84)")),
            ("Geometry(ogc:crs84)", Some("geometry(OGC:CRS84)")),
            ("geometry('EPSG:3857')", Some("geometry(EPSG:3857)")),
            ("geography(srid:4269)", Some("geography(srid:4269, spherical)")),
            ("geography( OGC:CRS84 ,KARNEY)", Some("geography(OGC:CRS84, karney)")),
            ("geography(OGC:CRS84, flat)", None),
            ("geometry(", None),
            ("decimal(9,2)", None),
        ] {
            assert_eq!(GeoType::parse(name).map(GeoType::delta_name).as_deref(), expected);
        }
    }
}
