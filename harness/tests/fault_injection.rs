//! Tests fault injection on clusters of real processes. This file has its own `main`, because it is several
//! programs: the test runner, `lab-exec`, a minimal node, and a harness that gets killed.
//!
//! Each case runs in its own process. A case whose capability is missing is skipped, with the reason.

mod fault_cases;
mod runner;
mod test_node;

use std::process::ExitCode;

use ordeal_lab as lab;
use ordeal_lab::{LabKind, NetChoice};
use test_support::Need;

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    match args[..] {
        ["lab-exec", ..] => ExitCode::from(lab::sandbox::exec::execute(std::env::args_os().skip(2))),
        ["node", ..] => test_node::main(&args[1..]),
        ["ordeal", ..] => runner::execute(&args),
        ["case", name] => {
            runner::die_with_parent();
            ExitCode::from(case(name))
        }
        ["victim", kind, dir] => {
            runner::die_with_parent();
            ExitCode::from(fault_cases::cleanup::victim(kind, dir))
        }
        _ => {
            let names: Vec<&str> = fault_cases::all().iter().map(|case| case.name).collect();
            runner::run(&names, &args)
        }
    }
}

/// Runs one case, inside the sandbox if it needs that.
fn case(name: &str) -> u8 {
    let Some(case) = fault_cases::all().into_iter().find(|case| case.name == name) else {
        eprintln!("no case {name}");
        return 2;
    };
    if case.lab == Some(LabKind::Kernel) {
        if !lab::is_inside() {
            fault_cases::skip_if(Need::KernelNetwork.unmet());
        }
        let choice = lab::choose(NetChoice::Kernel).expect("the machine has what the kernel backend needs");
        if case.inside && !lab::is_inside() {
            return lab::reexec_inside(&choice).expect("the backend was just probed");
        }
    }
    (case.run)();
    0
}
