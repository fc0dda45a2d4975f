//! The parts of the Iceberg REST protocol that a second, read-only catalog needs in addition to
//! [`crate::extension`].
//!
//! | To | Use |
//! | --- | --- |
//! | serve its routes | [`crate::extension::Mounts::new`] with a [`Mount`], and the paths in [`paths`] |
//! | answer a listing | [`Page`] |
//! | answer a load | [`TableResponse`], [`tag`], [`unchanged`] |
//! | hand out credentials | [`Access`], [`credentials_config`] |
//! | read a table's manifests | [`crate::extension::Site`], [`if_readable`], [`key_in`] |

pub use crate::access::{
    Access, config as credentials_config, current_columns, etag_suffix_with_credentials, renewal,
};
pub use crate::config::{defaults, not_implemented};
pub use crate::files::again_if_gone;
pub use crate::location::key_in;
pub use crate::page::{Items, Page};
pub use crate::router::Mount;
pub use crate::routes::missing;
pub use crate::table_files::{fingerprint, if_readable, name_of};
pub use crate::tables::answer::{TableResponse, table as table_response, tag};
pub use crate::tables::{REPORT_BYTES_MAX, count_report, unchanged, wanted_snapshots};

/// The paths of the specification.
pub mod paths {
    pub use crate::routes::{
        CREDENTIALS, METRICS, NAMESPACE, NAMESPACES, PROPERTIES, REGISTER, REGISTER_VIEW,
        RENAME_TABLE, RENAME_VIEW, TABLE, TABLES, TRANSACTION, UNREGISTER, VIEW, VIEWS,
    };
}
