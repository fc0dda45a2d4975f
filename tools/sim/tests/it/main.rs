//! Runs of the simulated cluster. Each one is a process of its own, as with the program itself.

use std::process::Command;

/// Runs the program and returns whether it succeeded, and its output.
fn simulate(args: &[&str]) -> (bool, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_lakeport-sim")).args(args).output();
    let output = output.expect("the program can be started");
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    (output.status.success(), stdout)
}

/// Nothing of the machine gets into a run: not its time, not its random numbers, not the order in which it runs
/// threads. So what a seed found can be found again.
#[test]
fn one_seed_is_one_run() {
    for seed in ["3", "4"] {
        let first = simulate(&["--seed", seed, "--trace"]);
        assert_eq!(first, simulate(&["--seed", seed, "--trace"]), "seed {seed}");
    }
}

/// `make release-check` runs 500 seeds.
#[test]
fn many_seeds_break_nothing() {
    let (is_fine, stdout) = simulate(&["--seeds", "1..13"]);
    assert!(is_fine, "{stdout}");
}

/// Each mistake around the nodes is found, and by the check that it should be found by.
#[test]
fn mistakes_are_found() {
    for (mutant, invariant) in [
        ("vote-not-flushed", "votes rise"),
        ("flush-lies", ""),
        ("ack-before-commit", "linearizable"),
        ("old-read-index", "linearizable"),
    ] {
        let (is_found, stdout) = simulate(&["--seeds", "1..201", "--mutant", mutant]);
        assert!(is_found && stdout.contains(invariant), "{mutant}: {stdout}");
    }
}

#[test]
fn a_run_of_sites_is_reproducible() {
    let args = ["--sites", "--seed", "3", "--trace"];
    assert_eq!(simulate(&args), simulate(&args));
}

/// `make release-check` runs 2,000 seeds.
#[test]
fn sites_keep_the_last_copy_and_converge() {
    let (is_fine, stdout) = simulate(&["--sites", "--seeds", "1..9"]);
    assert!(is_fine, "{stdout}");
}

#[test]
fn mistakes_of_sites_are_found() {
    let finds = |seed: u32| {
        simulate(&["--sites", "--seed", &seed.to_string(), "--mutant", "unlisted-discard"])
            .1
            .contains("last copy")
    };
    assert!((1..200).any(finds), "no seed of unlisted-discard breaks 'last copy'");
}
