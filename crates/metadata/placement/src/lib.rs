//! Which geometry a set of drives gets, which drives form its placement groups, and what moves when the
//! drives change.
//!
//! [`default_geometry`] and [`check_geometry`] settle k, m and s, the most shards of a group on one
//! node. [`build_groups`] makes explicit lists of drives from that: balanced by capacity, at most s on
//! a node, and mixed so that a dead drive's shards are rebuilt from as many others as there are.
//! [`tolerated`] says what a group may still lose, and [`promised`] what a whole store bears. Why lists and not
//! hashing: `docs/internals/adr/0005-placement.md`.
//!
//! Nodes and drives come and go. [`plan_expansion`] says which groups a pool should get then,
//! [`plan_moves`] which positions should go to other drives, and [`plan_votes`] which nodes should vote in
//! the index groups. They are asked again and again on the newest map, plan a little each time, and come to
//! an end.
//!
//! With zone labels, [`choose_geometry`] picks a geometry that survives a zone, and all of these keep to
//! [`most_per_zone`] and [`most_votes_per_zone`]. Without labels zones change nothing.
//!
//! **Invariant:** pure functions. The same drives, in any order, give the same answer on any node.

mod error;
mod expand;
mod geometry;
mod groups;
mod load;
mod moves;
mod tolerance;
mod votes;
mod zones;

pub use error::Error;
pub use expand::{Expansion, Layout, plan_expansion};
pub use geometry::{Chosen, check_geometry, default_geometry};
pub use groups::{DriveLocation, MAX_GROUPS, build_groups, group_count};
pub use moves::{
    Move, MovePlan, PlacedGroup, PlacedPosition, PoolDrive, Stuck, WhyStuck, plan_moves,
};
pub use tolerance::{Tolerance, metadata_copies, promised, tolerated, tolerated_votes};
pub use votes::{VotingNode, n_voters, plan_needed_votes, plan_votes, spread_voters};
pub use zones::{choose_geometry, first_voters, most_per_zone, most_votes_per_zone, node_sizes};
