//! `ordeal mutants prove`: re-checks the evidence that each mutant is a real bug.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, Output};
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;

use super::{EXIT_FAILED, Mutant, Selection, VARIABLE, in_parallel, print};

/// Runs with real processes are not deterministic, so they get several attempts.
const RUN_ATTEMPTS: usize = 3;

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  ordeal mutants prove\n  ordeal mutants prove old-term-commit\n\n\
    Run it in the root of the source tree. Exit codes: 0 all proofs hold, 1 a proof does not hold, 13 set-up failed.")]
pub(super) struct ProveArgs {
    #[command(flatten)]
    selection: Selection,
    /// Proofs to check in parallel
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=256))]
    jobs: u16,
    /// Skip the proofs that start real clusters, which need the kernel network backend and /dev/fuse
    #[arg(long)]
    no_runs: bool,
}

pub(super) fn run(args: &ProveArgs) -> Result<u8> {
    ensure!(
        Path::new("src/mutants/catalog.txt").exists(),
        "the proofs need Ordeal's sources\nhint: run this in the root of the source tree"
    );
    let ordeal = std::env::current_exe()?;
    // Mutants that share a proof share its run without a mutant.
    let mut by_proof: BTreeMap<&str, Vec<Mutant>> = BTreeMap::new();
    for mutant in args.selection.mutants().into_iter().filter(|mutant| !mutant.is_control()) {
        let proof = mutant.proof.with_context(|| format!("{} has no proof", mutant.name))?;
        if args.no_runs && proof.starts_with("run ") {
            print(&format!("skipped {}: {proof}", mutant.name))?;
        } else {
            by_proof.entry(proof).or_default().push(mutant);
        }
    }
    let proved = AtomicUsize::new(0);
    in_parallel(args.jobs, by_proof.iter(), |(proof, mutants)| {
        let clean = execute(&ordeal, proof, "")?;
        ensure!(
            clean.status.success(),
            "`{proof}` fails without a mutant:\n{}{}",
            String::from_utf8_lossy(&clean.stdout),
            String::from_utf8_lossy(&clean.stderr)
        );
        for mutant in mutants {
            let holds = fails(&ordeal, proof, mutant)?;
            proved.fetch_add(usize::from(holds), Ordering::Relaxed);
            print(&format!("{} {}: {proof}", if holds { "proved" } else { "NOT PROVED" }, mutant.name))?;
        }
        Ok(())
    })?;
    let (proved, total) = (proved.into_inner(), by_proof.values().map(Vec::len).sum::<usize>());
    print(&format!("{proved} of {total} proofs hold"))?;
    Ok(if proved == total { 0 } else { EXIT_FAILED })
}

fn fails(ordeal: &Path, proof: &str, mutant: &Mutant) -> Result<bool> {
    let (attempts, codes): (_, &[i32]) =
        if proof.starts_with("run ") { (RUN_ATTEMPTS, &[10, 12]) } else { (1, &[101]) };
    for _ in 0..attempts {
        if execute(ordeal, proof, mutant.name)?.status.code().is_some_and(|code| codes.contains(&code)) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn execute(ordeal: &Path, proof: &str, mutant: &str) -> Result<Output> {
    // No `-p`: it would change feature unification and rebuild what `cargo test --features mutants` built.
    let (program, prefix, args) = match proof.split_once(' ') {
        Some(("sim", args)) => (Path::new("cargo"), "test --features mutants --test sim --", args),
        Some(("test", args)) => (Path::new("cargo"), "test --features mutants", args),
        Some(("run", args)) => (ordeal, "run", args),
        _ => bail!("invalid proof `{proof}`"),
    };
    let mut command = Command::new(program);
    command.args(prefix.split(' ')).args(args.split(' ')).env(VARIABLE, mutant);
    // A failure caused by a mutant must not be saved as a regression case.
    command.env("PROPTEST_DISABLE_FAILURE_PERSISTENCE", "1");
    command.output().with_context(|| format!("cannot start {}", program.display()))
}
