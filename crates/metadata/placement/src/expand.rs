//! What becomes of the placement groups of a pool that has grown, or shrunk.

use crate::error::Error;
use crate::geometry::Chosen;
use crate::groups::{DriveLocation, build_groups, group_count};
use crate::zones::choose_geometry;
use lakeport_types::{DriveId, Geometry, Zone};
use std::fmt;

/// The placement groups that new writes go to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Layout {
    /// Their geometry and s.
    pub chosen: Chosen,
    pub n_groups: u32,
    /// They were laid out on a single node.
    pub on_one_node: bool,
}

/// What a pool should get, now that its drives are others than when its groups were made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expansion {
    /// Nothing: there are groups enough, and of the right geometry.
    Nothing,
    /// Groups beside those that there are, of the same geometry. Their s may be another.
    MoreGroups {
        /// The geometry and s of the new ones.
        chosen: Chosen,
        n_groups: u32,
    },
    /// A full set of groups, as a new generation. Those that there are should be closed to new writes.
    NewGroups {
        /// The geometry and s of the new ones.
        chosen: Chosen,
        n_groups: u32,
    },
}

/// Says what a pool should get whose nodes have these zones and numbers of drives now. `requested` is the geometry that an
/// operator wants, if any; whether it survives a node is for [`crate::check_geometry`] to say. `now` is `None` for a storage
/// class that has no placement groups yet.
pub fn plan_expansion(
    nodes: &[(Zone, u16)],
    now: Option<Layout>,
    requested: Option<Geometry>,
) -> Result<Expansion, Error> {
    let chosen = choose_geometry(nodes, requested)?;
    let n_drives = nodes.iter().map(|(_, drives)| usize::from(*drives)).sum();
    let n_groups = group_count(n_drives, chosen.geometry.width());
    let is_cluster = nodes.iter().filter(|(_, drives)| *drives > 0).count() > 1;
    let Some(now) = now else {
        return Ok(Expansion::MoreGroups { chosen, n_groups });
    };
    // Groups of a single node stay there, so losing it would still lose data. And where nodes have left, or are to leave,
    // those there are may have more positions than find a place.
    let has_shrunk = chosen.most_per_node > now.chosen.most_per_node;
    if chosen.geometry != now.chosen.geometry || (is_cluster && (now.on_one_node || has_shrunk)) {
        return Ok(Expansion::NewGroups { chosen, n_groups });
    }
    Ok(match n_groups.saturating_sub(now.n_groups) {
        0 => Expansion::Nothing,
        n_groups => Expansion::MoreGroups { chosen, n_groups },
    })
}

impl Expansion {
    /// Makes the new groups over the drives of the pool that may take positions.
    pub fn build(self, drives: &[DriveLocation]) -> Result<Vec<Vec<DriveId>>, Error> {
        match self {
            Self::Nothing => Ok(Vec::new()),
            Self::MoreGroups { chosen, n_groups } | Self::NewGroups { chosen, n_groups } => {
                build_groups(drives, chosen.geometry, chosen.most_per_node, n_groups)
            }
        }
    }
}

impl fmt::Display for Expansion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nothing => f.write_str("the placement groups fit the drives"),
            Self::MoreGroups { chosen, n_groups } => {
                write!(f, "{n_groups} more placement groups of {}", chosen.geometry)
            }
            Self::NewGroups { chosen, n_groups } => write!(
                f,
                "{n_groups} new placement groups of {}, which replace the existing ones",
                chosen.geometry
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::default_geometry;
    use lakeport_types::NodeId;
    use uuid::Uuid;

    /// For nodes without labels.
    fn plan_expansion(
        nodes: &[u16],
        now: Option<Layout>,
        requested: Option<Geometry>,
    ) -> Result<Expansion, Error> {
        let nodes: Vec<_> = nodes.iter().map(|drives| (Zone::NONE, *drives)).collect();
        super::plan_expansion(&nodes, now, requested)
    }

    /// The layout of a pool just made.
    fn layout(nodes: &[u16]) -> Layout {
        let chosen = default_geometry(nodes).unwrap();
        let n_drives = nodes.iter().map(|drives| usize::from(*drives)).sum();
        Layout {
            chosen,
            n_groups: group_count(n_drives, chosen.geometry.width()),
            on_one_node: nodes.len() == 1,
        }
    }

    fn locations(nodes: &[u16]) -> Vec<DriveLocation> {
        let drives = (1..).zip(nodes);
        let drives = drives.flat_map(|(node, n)| (0..*n).map(move |drive| (node, drive)));
        let locations = drives.map(|(node, drive)| DriveLocation {
            drive: DriveId(Uuid::from_u128(u128::from(node << 16 | u64::from(drive)))),
            node: NodeId(node),
            zone: Zone::NONE,
            capacity_bytes: 1 << 40,
        });
        locations.collect()
    }

    #[test]
    fn pools_that_grow_and_shrink() {
        let check = |before: &[u16], after: &[u16], expected: &str, most_per_node: u8| {
            let expansion = plan_expansion(after, Some(layout(before)), None).unwrap();
            assert_eq!(expansion.to_string(), expected, "{before:?} to {after:?}");
            let groups = expansion.build(&locations(after)).unwrap();
            let (Expansion::MoreGroups { chosen, n_groups }
            | Expansion::NewGroups { chosen, n_groups }) = expansion
            else {
                assert!(groups.is_empty());
                return;
            };
            assert_eq!(groups.len(), n_groups as usize);
            assert_eq!(chosen.most_per_node, most_per_node, "{before:?} to {after:?}");
        };
        let fits = "the placement groups fit the drives";
        check(&[4; 4], &[4; 4], fits, 0);
        // A node less than there are shards of an object.
        let new = "120 new placement groups of 12+4, which replace the existing ones";
        check(&[4; 16], &[4; 15], new, 2);
        check(&[4; 17], &[4; 16], fits, 0);
        check(&[4; 16], &[4; 17], "8 more placement groups of 12+4", 1);
        // Twice the nodes: a node may hold fewer shards of an object.
        check(&[4; 8], &[4; 16], "64 more placement groups of 12+4", 1);
        let new = "40 new placement groups of 11+5, which replace the existing ones";
        check(&[4; 4], &[5; 4], new, 4);
        let new = "43 new placement groups of 8+4, which replace the existing ones";
        check(&[4], &[4; 4], new, 3);
        check(&[4; 5], &[4; 4], new, 3);
        // The same geometry, but those of the first node lie there alone.
        let new = "512 new placement groups of 12+4, which replace the existing ones";
        check(&[16], &[16; 16], new, 1);
        check(&[16], &[16, 0, 0], fits, 0);
    }

    #[test]
    fn what_an_operator_asked_for() {
        let check = |now: Option<Layout>, k, m, expected: &str| {
            let expansion = plan_expansion(&[4; 4], now, Geometry::new(k, m)).unwrap();
            assert_eq!(expansion.to_string(), expected);
            if expansion != Expansion::Nothing {
                assert!(!expansion.build(&locations(&[4; 4])).unwrap().is_empty());
            }
        };
        let now = Some(layout(&[4; 4]));
        let fits = "the placement groups fit the drives";
        check(now, 8, 4, fits);
        let new = "32 new placement groups of 12+4, which replace the existing ones";
        check(now, 12, 4, new);
        // A storage class of its own. It would not survive a node, and that is reported elsewhere.
        check(None, 14, 2, "32 more placement groups of 14+2");
        let too_wide = plan_expansion(&[1; 4], now, Geometry::new(4, 2));
        assert!(matches!(too_wide, Err(Error::TooFewDrives { .. })));
    }

    #[test]
    fn no_drives_are_no_pool() {
        let now = layout(&[4]);
        let plan = plan_expansion(&[0, 0], Some(now), None);
        assert_eq!(plan, Err(Error::NoDrives));
        assert_eq!(now.chosen.geometry, Geometry { data: 2, parity: 2 });
    }
}
