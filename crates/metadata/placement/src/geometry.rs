use crate::error::Error;
use lakeport_types::Geometry;

/// A geometry, and how its groups lie on the nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Chosen {
    pub geometry: Geometry,
    /// s: the most shards of a group on one node; with a single node, on one drive, so 1.
    pub most_per_node: u8,
}

/// The usual parity for a width.
pub(crate) fn usual_parity(width: u8) -> u8 {
    match width {
        0 | 1 => 0,
        2 | 3 => 1,
        4 | 5 => 2,
        6 | 7 => 3,
        _ => 4,
    }
}

/// The geometry for nodes with these numbers of drives, when nobody asked for another.
///
/// On one node, a group is as wide as there are drives, up to 16, with the usual parity. On several,
/// each node that has two or more drives leaves one of them out of the width, so that a dead drive's
/// shards find another place on its node. Let s be the most shards on one node, evenly spread. Then
/// parity is at least s + 1: one node and one more drive may be lost; with few nodes that is most of
/// the width, and the rest, at least one shard, is data. Where nodes differ so much that groups of
/// the full width can't be spread evenly, the width is the largest that can.
pub fn default_geometry(nodes: &[u16]) -> Result<Chosen, Error> {
    let nodes: Vec<u32> = drives_per_node(nodes)?;
    let is_cluster = nodes.len() > 1;
    let usable: Vec<u32> =
        nodes.iter().map(|drives| drives - u32::from(is_cluster && *drives >= 2)).collect();
    let (width, most_per_node) = (1..=Geometry::MAX_WIDTH)
        .rev()
        .map(|width| (width, even_share(width, nodes.len())))
        .find(|(width, share)| placeable(&usable, *share) >= u32::from(*width))
        .expect("a width of one needs one drive");
    let parity = if is_cluster {
        usual_parity(width).max(most_per_node + 1).min(width - 1)
    } else {
        usual_parity(width)
    };
    Ok(Chosen {
        geometry: Geometry::new(width - parity, parity).expect("width is 1 to 16, parity less"),
        // A single node counts by drive.
        most_per_node: if is_cluster { most_per_node } else { 1 },
    })
}

/// Checks a geometry that an operator asked for, and finds its s, the smallest with which groups can
/// be filled.
///
/// # Errors
///
/// [`Error::NoDrives`], [`Error::InvalidGeometry`]; [`Error::TooFewDrives`] when the drives don't fill
/// a single group; [`Error::NodeLossLosesData`] when m < s, unless `forced` or there is only one drive
/// at all.
pub fn check_geometry(nodes: &[u16], geometry: Geometry, forced: bool) -> Result<Chosen, Error> {
    let nodes = drives_per_node(nodes)?;
    if Geometry::new(geometry.data, geometry.parity).is_none() {
        return Err(Error::InvalidGeometry(geometry));
    }
    let width = geometry.width();
    let is_cluster = nodes.len() > 1;
    let most = (1..=width).find(|most| placeable(&nodes, *most) >= u32::from(width));
    let Some(most) = most else {
        return Err(Error::TooFewDrives {
            geometry,
            most_per_node: width,
            placeable: placeable(&nodes, width),
        });
    };
    let most_per_node = if is_cluster { most } else { 1 };
    let only_one_drive = nodes == [1];
    if geometry.parity < most_per_node && !forced && !only_one_drive {
        return Err(Error::NodeLossLosesData { geometry, most_per_node });
    }
    Ok(Chosen { geometry, most_per_node })
}

/// Nodes that have drives.
fn drives_per_node(nodes: &[u16]) -> Result<Vec<u32>, Error> {
    let with_drives = nodes.iter().filter(|drives| **drives > 0);
    let nodes: Vec<u32> = with_drives.map(|drives| u32::from(*drives)).collect();
    if nodes.is_empty() {
        return Err(Error::NoDrives);
    }
    Ok(nodes)
}

/// ceil(width / nodes).
fn even_share(width: u8, n_nodes: usize) -> u8 {
    let share = usize::from(width).div_ceil(n_nodes);
    u8::try_from(share).expect("not above the width")
}

/// How many shards of one group find a drive of their own with at most `most` on a node.
fn placeable(nodes: &[u32], most: u8) -> u32 {
    let placed = nodes.iter().map(|drives| (*drives).min(u32::from(most)));
    placed.fold(0, u32::saturating_add)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn geometry(data: u8, parity: u8) -> Geometry {
        Geometry::new(data, parity).unwrap()
    }

    #[test]
    fn the_table() {
        let check = |nodes: &[u16], k, m, s| {
            let expected = Chosen { geometry: geometry(k, m), most_per_node: s };
            assert_eq!(default_geometry(nodes), Ok(expected), "{nodes:?}");
        };
        // One node.
        check(&[1], 1, 0, 1);
        check(&[2], 1, 1, 1);
        check(&[3], 2, 1, 1);
        check(&[4], 2, 2, 1);
        check(&[5], 3, 2, 1);
        check(&[6], 3, 3, 1);
        check(&[8], 4, 4, 1);
        check(&[12], 8, 4, 1);
        check(&[16], 12, 4, 1);
        check(&[24], 12, 4, 1);
        // Clusters of equal nodes.
        check(&[1; 2], 1, 1, 1);
        check(&[4; 2], 2, 4, 3);
        check(&[1; 3], 1, 2, 1);
        check(&[4; 3], 5, 4, 3);
        check(&[1; 4], 2, 2, 1);
        check(&[2; 4], 2, 2, 1);
        check(&[4; 4], 8, 4, 3);
        check(&[8; 4], 11, 5, 4);
        check(&[1; 5], 3, 2, 1);
        check(&[1; 8], 4, 4, 1);
        check(&[4; 8], 12, 4, 2);
        check(&[1; 16], 12, 4, 1);
        check(&[24; 1000], 12, 4, 1);
        // Nodes that differ, and nodes without drives, which only vote.
        check(&[4, 1], 1, 2, 2);
        check(&[4, 4, 4, 2], 6, 4, 3);
        check(&[4, 0, 0], 2, 2, 1);
        assert_eq!(default_geometry(&[]), Err(Error::NoDrives));
        assert_eq!(default_geometry(&[0, 0]), Err(Error::NoDrives));
    }

    #[test]
    fn what_operators_may_ask_for() {
        let check = |nodes: &[u16], k, m, forced, expected: Result<u8, Error>| {
            let geometry = geometry(k, m);
            let expected = expected.map(|most_per_node| Chosen { geometry, most_per_node });
            assert_eq!(check_geometry(nodes, geometry, forced), expected, "{nodes:?} {geometry}");
        };
        let loses = |k, m, most_per_node| {
            Err(Error::NodeLossLosesData { geometry: geometry(k, m), most_per_node })
        };
        check(&[4; 4], 8, 4, false, Ok(3));
        check(&[4; 4], 12, 4, false, Ok(4));
        check(&[4; 4], 13, 3, false, loses(13, 3, 4));
        check(&[4; 4], 13, 3, true, Ok(4));
        check(&[4; 4], 3, 1, false, Ok(1));
        check(&[4; 4], 4, 0, false, loses(4, 0, 1));
        check(&[4], 4, 0, false, loses(4, 0, 1));
        check(&[4], 4, 0, true, Ok(1));
        check(&[4], 3, 1, false, Ok(1));
        check(&[1], 1, 0, false, Ok(1));
        check(&[6, 1, 1], 2, 2, false, Ok(2));
        let too_few =
            Error::TooFewDrives { geometry: geometry(4, 2), most_per_node: 6, placeable: 5 };
        check(&[5], 4, 2, true, Err(too_few));
        check(&[4, 1], 4, 2, true, Err(too_few));
        let none = Geometry { data: 0, parity: 2 };
        assert_eq!(check_geometry(&[4], none, true), Err(Error::InvalidGeometry(none)));
    }

    proptest! {
        #[test]
        fn the_default_survives_a_node_and_is_one_an_operator_may_ask_for(
            nodes in prop::collection::vec(0..40u16, 1..40),
        ) {
            prop_assume!(nodes.iter().any(|drives| *drives > 0));
            let chosen = default_geometry(&nodes).unwrap();
            prop_assert_eq!(check_geometry(&nodes, chosen.geometry, false), Ok(chosen));
            let with_drives = nodes.iter().filter(|drives| **drives > 0).count();
            if with_drives > 1 {
                prop_assert!(chosen.geometry.parity >= chosen.most_per_node);
            }
        }
    }
}
