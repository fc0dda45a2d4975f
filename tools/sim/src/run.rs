use crate::faults::Faults;
use crate::machine::{Belonging, Ending};
use crate::mutant::Mutant;
use crate::node;
use crate::plan::host_name;
use crate::settling::Settling;
use crate::world::{Coverage, World};
use std::time::{Duration, UNIX_EPOCH};
use turmoil::Sim;

/// Time between two looks at the network and the nodes. Messages arrive at these moments.
const TICK: Duration = Duration::from_millis(2);

/// How long the nodes may take to found the cluster.
const BOOTSTRAP_MAX: Duration = Duration::from_secs(60);

/// The longest run there is: far more than any needs.
const RUN_MAX: Duration = Duration::from_secs(3_600);

/// What to run.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Chooses everything.
    pub seed: u64,
    /// How many faults there are.
    pub steps: u32,
    /// A mistake made on purpose.
    pub mutant: Option<Mutant>,
    /// Whether to print the trace.
    pub print: bool,
}

/// What a run was.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// Hash over the trace: the same for the same seed.
    pub digest: String,
    /// Lines of the trace.
    pub n_lines: u64,
    /// How often each kind of event happened.
    pub counts: Vec<(&'static str, u64)>,
    /// Simulated time.
    pub elapsed: Duration,
    /// What was violated, if anything.
    pub violation: Option<String>,
}

/// Runs one seed. To be the same each time it has to be the first that its process runs, on a seeded
/// generator: the program of this crate sees to both.
pub fn run(options: Options) -> Report {
    let world = World::new(options.seed, options.mutant, options.print);
    world.note(format_args!("seed {} {:?}", options.seed, world.plan));
    let mut sim = turmoil::Builder::new()
        .rng_seed(options.seed)
        .epoch(UNIX_EPOCH)
        .simulation_duration(RUN_MAX)
        .tick_duration(TICK)
        .max_message_latency(Duration::from_millis(20))
        .udp_capacity(4096)
        .enable_random_order()
        .build();
    for id in world.machines.keys().copied() {
        let world = world.clone();
        sim.host(host_name(id), move || node::live(world.clone(), id));
    }
    let mut stage = if world.plan.is_bootstrapped_in_storm {
        Stage::Faults(Box::new(Faults::new(options.seed, options.steps, sim.elapsed())))
    } else {
        Stage::Bootstrap
    };
    while !matches!(stage, Stage::Over) && world.violation().is_none() {
        if let Err(error) = sim.step() {
            world.violated(format!("a process panicked: {error}"));
        }
        world.set_step(sim.elapsed());
        restart_ended(&mut sim, &world);
        stage = stage.step(&mut sim, &world, options);
    }
    let validated = world.history.lock().validate();
    if let Err(broken) = validated {
        world.violated(broken);
    }
    let (digest, n_lines) = world.digest();
    let Coverage { n_incarnations, n_leaders, n_purges, n_snapshots } = world.coverage();
    Report {
        digest,
        n_lines,
        counts: vec![
            ("operations", world.history.lock().len() as u64),
            ("incarnations", n_incarnations as u64),
            ("leaders", n_leaders as u64),
            ("purges", n_purges as u64),
            ("snapshots", n_snapshots as u64),
        ],
        elapsed: sim.elapsed(),
        violation: world.violation(),
    }
}

/// Where a run is.
enum Stage {
    /// The nodes found their cluster.
    Bootstrap,
    /// Things go wrong.
    Faults(Box<Faults>),
    /// Nothing goes wrong any more, and all has to become well.
    Settling(Settling),
    Over,
}

impl Stage {
    fn step(self, sim: &mut Sim<'_>, world: &World, options: Options) -> Self {
        match self {
            Self::Bootstrap => {
                let mut machines = world.machines.values();
                if machines.all(|machine| machine.running().is_some() || !machine.is_counted_on()) {
                    world.note(format_args!("bootstrapped"));
                    return Self::Faults(Box::new(Faults::new(
                        options.seed,
                        options.steps,
                        sim.elapsed(),
                    )));
                }
                if sim.elapsed() > BOOTSTRAP_MAX {
                    world.violated("the nodes found no cluster".into());
                }
                Self::Bootstrap
            }
            Self::Faults(mut faults) => {
                if faults.step(sim, world) {
                    return Self::Faults(faults);
                }
                faults.heal(sim, world);
                Self::Settling(Settling::new(sim.elapsed()))
            }
            Self::Settling(mut settling) => {
                if settling.step(sim.elapsed(), world) {
                    Self::Settling(settling)
                } else {
                    Self::Over
                }
            }
            Self::Over => Self::Over,
        }
    }
}

/// Starts processes again that have ended by themselves, as whoever runs them does.
fn restart_ended(sim: &mut Sim<'_>, world: &World) {
    for machine in world.machines.values() {
        let host = host_name(machine.node);
        if machine.state().belonging == Belonging::Gone {
            if sim.is_host_running(host.as_str()) {
                sim.crash(host);
            }
            continue;
        }
        if !machine.state().has_ended {
            continue;
        }
        sim.crash(host.as_str());
        world.end_process(machine, Ending::Killed);
        sim.bounce(host);
    }
}
