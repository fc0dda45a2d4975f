use super::*;
use lakeport_proto::index::ChangeLog;

fn mark(run: u64, tick: u64) -> Mark {
    Mark { run, tick }
}

fn extent(first: u64, second: u64) -> MarkExtent {
    MarkExtent {
        orders: [(0, first), (1, second)].into(),
        heads: [(0, 0), (1, 0)].into(),
        ..MarkExtent::default()
    }
}

/// Index groups with these marks, and no runs.
fn heads(marks: &[u64]) -> Heads {
    let head = |mark: &u64| ChangePage {
        log: Some(ChangeLog { mark: *mark, ..ChangeLog::default() }),
        ..ChangePage::default()
    };
    Heads((0..).zip(marks.iter().map(head)).collect())
}

/// Group 0 has the marks 5 and 6, and group 1 has 5 and 7.
fn timeline() -> Timeline {
    let mut own = Timeline { runs: vec![mark(9, 4)], ..Timeline::default() };
    assert_eq!(own.advance(mark(1, 5), extent(1, 1)), [0, 1]);
    assert_eq!(own.advance(mark(1, 6), extent(2, 1)), [0]);
    assert_eq!(own.advance(mark(2, 7), extent(2, 2)), [1]);
    own
}

#[test]
fn writing_past_a_lost_mark_does_not_bring_it_back() {
    let mut reset = timeline();
    reset.advance(mark(3, 100), extent(50, 50));
    assert!(reset.includes(mark(1, 5)) && reset.includes(mark(2, 7)));
    assert!(!reset.includes(mark(2, 8)));
}

#[test]
fn one_group_that_is_rolled_back_takes_the_later_marks_with_it() {
    assert_eq!(timeline().after_rollback(&heads(&[6, 8, 0])), None);
    let found = heads(&[5, 7]);
    let left = timeline().after_rollback(&found).unwrap();
    assert!(left.includes(mark(9, 4)) && left.includes(mark(1, 5)));
    assert!(!left.includes(mark(1, 6)) && !left.includes(mark(2, 7)));
    assert_eq!(left.after_rollback(&found), None);
    let before_promotion = timeline().after_rollback(&heads(&[4, 7])).unwrap();
    assert!(!before_promotion.includes(mark(9, 1)));
}

#[test]
fn a_promoted_replica_inherits_only_what_it_has_in_full() {
    let inherited = timeline().until(Some(mark(1, 5)));
    assert!(inherited.includes(mark(9, 4)) && inherited.includes(mark(1, 5)));
    assert!(!inherited.includes(mark(1, 6)) && !inherited.includes(mark(2, 7)));
    for complete in [None, Some(mark(8, 7))] {
        assert_eq!(timeline().until(complete).tip(), None);
    }
}

#[test]
fn the_oldest_runs_are_forgotten() {
    let mut own = timeline();
    for n in 10..1000 {
        own.advance(mark(n, n), extent(n, n));
    }
    assert_eq!((own.runs.len(), own.tip()), (RUNS_MAX, Some(mark(999, 999))));
}

#[test]
fn the_stored_form_is_stable() {
    let golden = hex::decode(include_str!("../../tests/data/v1/timeline.txt").trim()).unwrap();
    let expected = Timeline {
        extent: Some(MarkExtent {
            position: 11,
            buckets_revision: 12,
            n_chosen: 13,
            ..extent(2, 2)
        }),
        is_diverged: true,
        discarded_order: Some(14),
        has_all_buckets: true,
        ..timeline()
    };
    assert_eq!(Timeline::decode(&golden[..]).unwrap(), expected);
    let entry = [11, 8, 1, 17, 2, 0, 0, 0, 0, 0, 0, 0];
    let runs = Positions::from([(1, 2)]);
    let field = |tag: &[u8]| bytes::Bytes::from([tag, &entry[..]].concat());
    assert_eq!(Timeline::decode(field(&[0x5a])).unwrap().group_runs, runs);
    assert_eq!(Checkpoint::decode(field(&[0xb2, 1])).unwrap().group_runs, runs);
}

#[test]
fn the_groups_of_a_standby_tell_which_mark_they_have() {
    let before = timeline();
    let mut after = before.clone();
    after.advance(mark(2, 70), extent(3, 3));
    let first = after.next_group_mark(&[(0, 5)].into());
    assert!(before.next_group_mark(&[(0, first)].into()) > first);
    after.advance(mark(2, 71), extent(4, 4));
    assert!(after.includes_fingerprint(first & FINGERPRINT));
    assert!(!before.includes_fingerprint(first & FINGERPRINT));
}

#[test]
fn a_higher_mark_of_an_abandoned_history_does_not_hide_a_rollback() {
    let own = Timeline { group_runs: [(1, 2)].into(), ..timeline() };
    let left = |runs: &[(u64, u64)]| {
        let mut found = heads(&[6, 50]);
        found.0.get_mut(&1).unwrap().runs =
            runs.iter().map(|&(run, mark)| RunMark { run, mark }).collect();
        own.after_rollback(&found).map(|left| left.tip().map_or(0, |tip| tip.tick))
    };
    assert_eq!(left(&[(1, 5), (2, 7), (3, 50)]), None, "the group is only ahead");
    assert_eq!(left(&[(1, 50)]), Some(6));
    assert_eq!(left(&[(1, 5), (3, 50)]), Some(5));
    assert_eq!(left(&[(3, 50)]), Some(0));
}

#[test]
fn a_new_bucket_is_marked_in_its_group() {
    let with_bucket = MarkExtent { buckets_revision: 1, ..extent(2, 2) };
    assert_eq!(timeline().advance(mark(2, 8), with_bucket), [0, 1]);
}

#[test]
fn a_run_recognises_only_the_fingerprints_of_its_own_ticks() {
    let own = Timeline { runs: vec![mark(100, 4), mark(200, 6)], ..Timeline::default() };
    let known: Vec<u64> = (0..300).filter(|wanted| own.includes_fingerprint(*wanted)).collect();
    assert_eq!(known, [101, 102, 103, 104, 205, 206]);
}
