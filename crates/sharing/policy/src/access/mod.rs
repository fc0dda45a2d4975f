//! The access model over control state (ADR 36), which the admin API, backups and replication share.
//!
//! `lakeport-restrictions` derives and compares the options of one table, and `lakeport_iam::statements` compares policies. This
//! module decides which tables may join a share, and intersects two states.
//!
//! **Invariant:** every function is pure. It reads a snapshot of control rows, and no object, clock or network.

pub mod exemption;
pub mod intersect;
pub mod lineage;
pub mod sources;
pub mod withheld;
