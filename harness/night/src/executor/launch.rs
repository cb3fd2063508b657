//! Starts the process of a job.

use std::fs;
use std::path::Path;

use ordeal_output::secrets;
use ordeal_plan::Options;

use crate::policy::Work;
use crate::recipe::Request;
use crate::retention;
use crate::store::{LEDGER, MEMORY, NightsDir, at};
use ordeal_reproduce::child::{self, CPU_FILE, Process};
use ordeal_reproduce::shrink::ShrinkRequest;

/// Creates the job's directory, which is also the store of its runs.
pub(super) fn start(work: Work, dir: &Path, store: &NightsDir, target: &Options) -> anyhow::Result<Process> {
    fs::create_dir(dir).map_err(at(dir))?;
    let command = match work {
        Work::Shrink { example, budget, jobs, net, signature } => {
            // A lack of space may remove the example meanwhile, so `shrink` works on a copy.
            retention::copy(&store.failure(&example), dir, |path| !retention::is_bulky(path))
                .map_err(at(dir))?;
            let net = net.unwrap_or_default();
            let faults = target.permitted_faults;
            // A night has permitted faults only if its cluster was already running.
            let jobs = if faults.is_some() { Some(1) } else { jobs };
            let request = ShrinkRequest { budget, jobs, net, faults, stored: false, signature };
            let mut command = child::command("shrink");
            command.arg(dir).args(request.flags());
            command
        }
        Work::Test { mut recipe, mut guidance, uses_memory } => {
            guidance.cpu_time_file = Some(dir.join(CPU_FILE));
            if uses_memory {
                guidance.ledger = Some(std::path::absolute(store.dir.join(LEDGER))?);
            }
            match &mut recipe.request {
                Request::CrashTest(request) => request.guidance = Some(*guidance),
                Request::Run(request) => {
                    request.guidance = Some(*guidance);
                    if let Some(schedule) = &recipe.schedule {
                        let path = dir.join("schedule");
                        // Its placeholders may be those of another machine, whose values only tonight's settings have.
                        fs::write(&path, secrets::renew(schedule)).map_err(at(&path))?;
                        request.schedule = Some(path);
                    }
                    if uses_memory {
                        request.options.memory = Some(std::path::absolute(store.dir.join(MEMORY))?);
                    }
                }
            }
            let mut command = child::command(recipe.request.subcommand());
            command.arg("--json").args(recipe.request.flags_on(target));
            command
        }
    };
    Process::spawn(command, dir, dir)
}
