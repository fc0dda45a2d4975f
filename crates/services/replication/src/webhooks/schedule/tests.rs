use super::*;
use lakeport_env::{Randomness, SeededRandom};

const BAD: &str = "bad";

/// A log, the stored state and a receiver around one schedule.
#[derive(Default)]
struct World {
    log: Vec<Event>,
    schedule: Schedule,
    n_read: usize,
    cursor: usize,
    rows: Edits,
    posting: Vec<Event>,
    is_mended: bool,
    accepted: BTreeMap<String, Vec<u64>>,
}

impl World {
    fn of(subjects: impl Iterator<Item = String>) -> Self {
        let log = subjects.zip(1..).map(|(subject, n)| Event {
            subject,
            sequencer: n,
            stamp_ms: n,
            ..Event::default()
        });
        Self { log: log.collect(), ..Self::default() }
    }

    fn held(&self, from: &str) -> impl Iterator<Item = Event> {
        let rows = self.rows.range((HELD, from.as_bytes().to_vec())..(HELD + 1, Vec::new()));
        rows.map(|(_, value)| Event::decode(&value[..]).unwrap())
    }

    fn restart(&mut self) {
        let mut schedule = Schedule::default();
        self.held("").for_each(|event| schedule.adopt_held(event.subject));
        (self.schedule, self.n_read, self.posting) = (schedule, self.cursor, Vec::new());
    }

    async fn step(&mut self, moves_cursor: bool) {
        tokio::time::advance(PATIENCE).await;
        if self.schedule.has_room() {
            let end = self.log.len().min(self.n_read + 500);
            let place = Place { control: Some(end as u64), ..Place::default() };
            self.schedule.add(self.log[self.n_read..end].to_vec(), place);
            self.n_read = end;
        }
        for _ in 0..200 {
            for event in std::mem::take(&mut self.posting) {
                let is_accepted = self.is_mended || !event.subject.starts_with(BAD);
                let seen = self.accepted.entry(event.subject.clone()).or_default();
                // As the guide tells receivers, so an event out of order counts as lost.
                if is_accepted && seen.last() < Some(&event.sequencer) {
                    seen.push(event.sequencer);
                }
                self.schedule.finish(event, is_accepted.then_some(()).ok_or("400".to_owned()));
            }
            self.posting.extend(std::iter::from_fn(|| self.schedule.start()));
        }
        self.schedule.hold(self.rows.len() as u64);
        let passed = self.schedule.passed();
        let (names, max) = self.schedule.to_load();
        self.rows.append(&mut self.schedule.edits);
        self.rows.retain(|_, value| !value.is_empty());
        if let Some(passed) = passed.control.filter(|_| moves_cursor) {
            self.cursor = usize::try_from(passed).unwrap();
        }
        for name in names {
            let events = self.held(&name).take(max).filter(|event| event.subject == name).collect();
            self.schedule.load(&name, events);
        }
    }

    async fn run(&mut self, n_steps: usize) {
        for _ in 0..n_steps {
            self.step(true).await;
        }
    }

    fn n_accepted(&self) -> usize {
        self.accepted.values().map(Vec::len).sum()
    }
}

#[tokio::test(start_paused = true)]
async fn only_failing_subjects_wait_and_restarts_lose_and_reorder_nothing() {
    for seed in 0..10 {
        let random = SeededRandom::new(seed);
        let subject = |n: usize| format!("{}{}", [BAD, "good"][n % 2], random.next_u64() % 4);
        let mut world = World::of((0..6_000).map(subject));
        for (is_mended, expected) in [(false, 3_000), (true, 6_000)] {
            world.is_mended = is_mended;
            for _ in 0..20 {
                let chance = random.next_u64() % 8;
                world.step(chance > 0).await;
                if chance < 2 {
                    world.restart();
                }
            }
            world.run(40).await;
            assert_eq!((world.n_accepted(), world.cursor), (expected, 6_000), "seed {seed}");
            assert_eq!(world.held("").count(), 6_000 - expected, "seed {seed}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_skip_takes_only_the_events_that_it_names() {
    for (is_all, left) in [(false, vec![2, 3, 4]), (true, vec![4])] {
        let mut world = World::of([BAD, BAD, BAD, BAD, "good"].map(String::from).into_iter());
        world.run(3).await;
        world.schedule.skip(BAD, Skip { event_id: world.log[0].id().into(), at_ms: 3, is_all });
        world.run(3).await;
        world.is_mended = true;
        world.run(20).await;
        assert_eq!(world.accepted[BAD], left);
        assert!(world.rows.keys().map(|(queue, _)| *queue).eq(vec![SKIPPED; 4 - left.len()]));
    }
}

#[tokio::test(start_paused = true)]
async fn at_the_limit_the_rest_stays_in_the_log() {
    let mut world =
        World::of((0..HELD_SUBJECTS_MAX + 2 * WINDOW_EVENTS).map(|n| format!("{BAD}{n}")));
    world.run(40).await;
    assert_eq!((world.held("").count(), world.cursor), (HELD_SUBJECTS_MAX, HELD_SUBJECTS_MAX));
    assert!(world.schedule.error().unwrap().contains("all keys wait"));
    world.is_mended = true;
    world.run(40).await;
    assert_eq!((world.n_accepted(), world.rows.len()), (world.log.len(), 0));
}
