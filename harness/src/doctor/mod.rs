//! `ordeal doctor`: reports what this machine supports and how to get what is missing.
//!
//! Each capability is tested by using it. Kernel settings are read only to explain a failure.

mod remedies;

use std::fmt::Write as _;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{ExitCode, Stdio};

use anyhow::{Context, ensure};
use clap::Args;
use nix::sys::resource::{Resource, getrlimit};
use nix::sys::statvfs::statvfs;
use ordeal_base::text::split_quote;
use ordeal_lab::sandbox::command::this_program;
use ordeal_lab::sandbox::probe::Trial;
use ordeal_lab::sandbox::step_kind::StepKind;
use ordeal_lab::stalls::prove_stalls;
use ordeal_lab::{LabKind, NetChoice, choose, clocks};
use ordeal_output::exit::{Cause, Explanation};
use ordeal_system::{ExternalSystem, System};
use serde::{Deserialize, Serialize};

/// About ten times the size of a 30-second run with five nodes.
const DISK_BYTES_MIN: u64 = 256 << 20;
/// About twice what five nodes and a few hundred clients need with the proxy backend.
const OPEN_FILES_MIN: u64 = 1024;
/// The name of the NFQUEUE check, which is part of the JSON output.
const PACKETS_CHECK: &str = "treat packets";
const PROC: &str = "/proc";
/// Stands between the remedies in a hint, each of which is printed on its own line.
const HINT_SEPARATOR: &str = "; ";

/// Flags of `ordeal doctor`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    ordeal doctor\n      \
        show what this machine supports, and how to install what is missing\n  \
    ordeal doctor --json\n      \
        the same as one line of JSON")]
pub struct DoctorArgs {
    /// Print one line of JSON
    #[arg(long)]
    json: bool,
    /// Also check that this preset or system file can run
    #[arg(long, value_name = "NAME|FILE")]
    system: Option<String>,
    /// Set a parameter of the system file; can be repeated
    #[arg(long, value_name = "KEY=VALUE", requires = "system")]
    set: Vec<String>,
}

/// The capabilities of this machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// Version of this format.
    pub version: u32,
    /// The individual checks.
    pub checks: Vec<Check>,
    /// The network backend that `ordeal run` selects by default.
    pub net: LabKind,
    /// The reason for that choice.
    pub why: String,
    /// Whether `ordeal run` works at all.
    pub can_run: bool,
}

/// One check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Check {
    /// The capability.
    pub what: String,
    /// The result.
    pub state: State,
    /// The observation or error.
    pub found: String,
    /// How to fix a failure.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub hint: Option<String>,
}

/// The result of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// The capability works.
    Ok,
    /// The capability is missing, and `ordeal run` works without it.
    Missing,
    /// The capability is missing and required.
    Broken,
}

/// Examines the machine and prints the result; the exit code is 0 if `ordeal run` can run.
pub fn run(args: &DoctorArgs) -> ExitCode {
    let mut report = doctor();
    if let Some(name) = &args.system {
        let found = system(name, &args.set);
        report.can_run &= found.is_ok();
        let client = found.as_ref().ok().and_then(client);
        report.can_run &= client.as_ref().is_none_or(|client| client.state != State::Broken);
        report.checks.push(check("system", State::Broken, found.map(|system| system.name())));
        report.checks.extend(client);
    }
    let text = if args.json {
        serde_json::to_string(&report).map(|line| line + "\n").unwrap_or_else(|error| format!("{error}\n"))
    } else {
        report.text()
    };
    let mut stdout = io::stdout().lock();
    match stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            eprintln!("error: write the result: {error}");
            return ExitCode::from(Cause::SetUp.code());
        }
        Ok(()) | Err(_) => {}
    }
    ExitCode::from(if report.can_run { 0 } else { Cause::SetUp.code() })
}

/// Examines the machine.
#[must_use]
pub fn doctor() -> Report {
    let mut checks = vec![
        check("loopback", State::Broken, loopback()),
        check("child", State::Broken, child()),
        check("disk", State::Broken, disk(Path::new("."))),
        check("open files", State::Missing, open_files()),
    ];
    checks.extend(namespaces());
    // No setting helps on another processor.
    let tracing =
        if cfg!(target_arch = "x86_64") { remedies::for_tracing(Path::new(PROC)) } else { Vec::new() };
    checks.push(check("clocks", State::Missing, clocks()).with_remedies(&tracing));
    checks.push(check("speed", State::Missing, speed()).with_remedies(&tracing));
    checks.push(check("stalls", State::Missing, stalls()).with_remedies(&tracing));
    let (net, why) = match choose(NetChoice::Auto) {
        Ok(choice) => (choice.kind, choice.why),
        Err(error) => (LabKind::Proxy, format!("{error:#}")),
    };
    checks.push(fuse(net));
    let can_run = checks.iter().all(|check| check.state != State::Broken);
    Report { version: 1, checks, net, why, can_run }
}

impl Report {
    /// Formats one line per check, and a conclusion.
    #[must_use]
    pub fn text(&self) -> String {
        let width = self.checks.iter().map(|check| check.what.len()).max().unwrap_or(0);
        let mut text = String::new();
        for Check { what, state, found, hint } in &self.checks {
            let state = match state {
                State::Ok => "ok",
                State::Missing => "missing",
                State::Broken => "broken",
            };
            let _ = writeln!(text, "{state:<8} {what:<width$}  {found}");
            for hint in hint.iter().flat_map(|hint| hint.split(HINT_SEPARATOR)) {
                let _ = writeln!(text, "{:<8} {:<width$}  hint: {hint}", "", "");
            }
        }
        let _ = if self.can_run {
            writeln!(text, "`ordeal run` works here, with the {} backend: {}.", self.net, one_line(&self.why))
        } else {
            writeln!(text, "`ordeal run` does not work here: see what is broken above.")
        };
        if self.net == LabKind::Proxy {
            text += "Only the built-in store can run on the proxy. docs/machines.md has set-ups for Docker, CI and Macs.\n";
        }
        text
    }
}

impl Check {
    /// Gives a failure these remedies as its hint, unless its error came with one.
    fn with_remedies(mut self, remedies: &[String]) -> Check {
        if self.state != State::Ok && self.hint.is_none() && !remedies.is_empty() {
            self.hint = Some(remedies.join(HINT_SEPARATOR));
        }
        self
    }
}

fn one_line(text: &str) -> String {
    text.lines().collect::<Vec<_>>().join("; ")
}

/// Converts a result into a check, moving an error's hint into its own field.
fn check(what: &str, otherwise: State, result: anyhow::Result<String>) -> Check {
    let what = what.to_owned();
    match result {
        Ok(found) => Check { what, state: State::Ok, found, hint: None },
        Err(error) => {
            let Explanation { description, hints } = Explanation::of(&error);
            let hint = if hints.is_empty() { None } else { Some(one_line(&hints.join("\n"))) };
            Check { what, state: otherwise, found: one_line(&description), hint }
        }
    }
}

fn loopback() -> anyhow::Result<String> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).context("listen on 127.0.0.1")?;
    let mut client = TcpStream::connect(listener.local_addr()?).context("connect to 127.0.0.1")?;
    let (mut server, _) = listener.accept().context("accept on 127.0.0.1")?;
    client.write_all(b"?").context("write to 127.0.0.1")?;
    server.read_exact(&mut [0]).context("read from 127.0.0.1")?;
    Ok("a connection to 127.0.0.1 carries bytes".to_owned())
}

/// Starts a process the way nodes are started.
fn child() -> anyhow::Result<String> {
    let mut command = this_program();
    command.args(["lab-exec", "--die-with-parent"]).arg(std::process::id().to_string());
    let output =
        command.args(["--", "true"]).stdin(Stdio::null()).output().context("start /proc/self/exe")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
    Ok("a child that dies with its parent starts".to_owned())
}

fn disk(dir: &Path) -> anyhow::Result<String> {
    let path = dir.canonicalize().context("the current directory")?;
    let file = path.join(format!(".ordeal-doctor-{}", std::process::id()));
    let written = std::fs::write(&file, [0; 4096]).and_then(|()| std::fs::File::open(&file)?.sync_all());
    let _ = std::fs::remove_file(&file);
    written.with_context(|| {
        format!("write in {}\nhint: choose another place with `ordeal run --store DIR`", path.display())
    })?;
    let stats = statvfs(&path).with_context(|| format!("free space of {}", path.display()))?;
    let free = stats.blocks_available() * stats.fragment_size();
    ensure!(
        free >= DISK_BYTES_MIN,
        "{} MiB are free in {}, a run needs {}\nhint: choose another place with `ordeal run --store DIR`",
        free >> 20,
        path.display(),
        DISK_BYTES_MIN >> 20
    );
    Ok(format!("{} can be written, {} MiB are free", path.display(), free >> 20))
}

fn open_files() -> anyhow::Result<String> {
    let (now, _) = getrlimit(Resource::RLIMIT_NOFILE).context("limit of open files")?;
    ensure!(
        now >= OPEN_FILES_MIN,
        "a process may open {now} files, a run needs {OPEN_FILES_MIN}\nhint: ulimit -n 4096"
    );
    Ok(format!("a process may open {now}"))
}

/// Checks each prerequisite of the kernel backend.
fn namespaces() -> Vec<Check> {
    let what = "namespaces";
    let root = if nix::unistd::geteuid().is_root() { "as root" } else { "without root" };
    let refused = match Trial::in_child(true) {
        Ok(trial) => {
            let found = format!("user, network, mount and pid namespaces with a fresh /proc, {root}");
            return [vec![check(what, State::Missing, Ok(found))], network(trial)].concat();
        }
        Err(refused) => refused,
    };
    let remedies = remedies::for_namespaces(Path::new(PROC));
    let Ok(trial) = Trial::in_child(false) else {
        let packets = anyhow::anyhow!("needs namespaces; runs leave `packets` out of their faults");
        return vec![
            check(what, State::Missing, Err(refused)).with_remedies(&remedies),
            check(PACKETS_CHECK, State::Missing, Err(packets)),
        ];
    };
    let pids = refused.context("images and compose files cannot run");
    let mut checks = vec![
        check(what, State::Missing, Ok(format!("user, network and mount namespaces, {root}"))),
        check("pid namespaces", State::Missing, Err(pids)).with_remedies(&remedies),
    ];
    checks.extend(network(trial));
    checks
}

/// Converts the steps of a trial in namespaces into checks.
fn network(trial: Trial) -> Vec<Check> {
    let mut checks = Vec::new();
    let is_complete = trial.steps.iter().all(|step| step.failed.is_none());
    for (kind, step) in StepKind::ALL.into_iter().zip(trial.steps) {
        let found = match step.failed {
            None if kind == StepKind::Partition => Ok(format!("{} has an effect", trial.firewall)),
            None => Ok("works in a namespace".to_owned()),
            Some(failed) => Err(anyhow::anyhow!("{failed}")),
        };
        let modules = if kind == StepKind::Partition { "nf_tables nft_compat" } else { "veth bridge" };
        checks.push(check(&step.what, State::Missing, found).with_remedies(&remedies::for_modules(modules)));
    }
    let missing = |why: &str| {
        check(
            PACKETS_CHECK,
            State::Missing,
            Err(anyhow::anyhow!("{why}; runs leave `packets` out of their faults")),
        )
    };
    checks.push(match trial.impairment_obstacle {
        None if !is_complete => missing("an earlier step failed"),
        None => check(
            PACKETS_CHECK,
            State::Missing,
            Ok("probes were delayed and corrupted: `--faults packets`".to_owned()),
        ),
        Some(why) => missing(&why).with_remedies(&remedies::for_modules("nfnetlink_queue xt_NFQUEUE")),
    });
    checks
}

/// Checks that clock faults work.
fn clocks() -> anyhow::Result<String> {
    match clocks::refused() {
        None => Ok("a test program saw its clock jump by an hour".to_owned()),
        Some(why) => anyhow::bail!("runs leave out `clocks`: {why}"),
    }
}

/// Checks that clocks and timers can run faster, by measuring a sleep.
fn speed() -> anyhow::Result<String> {
    clocks::prove_speed().map_err(|why| {
        anyhow::anyhow!(
            "--speed is refused, and clock faults skip images and wrapper scripts: {why:#} \
             (it needs x86-64, Linux 5.11, ptrace, and no seccomp listener around Ordeal)"
        )
    })
}

/// Checks that threads can be held at the entry of a function.
fn stalls() -> anyhow::Result<String> {
    prove_stalls().context("the fault `stalls` is refused")?;
    Ok("attached to a test program".to_owned())
}

/// Checks that runs with this backend can mount simulated disks.
fn fuse(net: LabKind) -> Check {
    let Some(why) = ordeal_lab::disk::refused(net) else {
        return check(
            "fuse",
            State::Missing,
            Ok("a file system was mounted: `--faults power,disk`".to_owned()),
        );
    };
    // The device is examined even without namespaces, because a container lacks both.
    let mut remedies = Vec::from_iter(remedies::for_fuse_device(Path::new("/dev/fuse")));
    if net == LabKind::Proxy {
        remedies.push("they need the kernel backend, so follow the hints above".to_owned());
    } else if remedies.is_empty() {
        remedies = remedies::for_confinement(Path::new(PROC));
    }
    let error = anyhow::anyhow!("{why}; runs leave out `power` and `disk`");
    check("fuse", State::Missing, Err(error)).with_remedies(&remedies)
}

fn system(name: &str, set: &[String]) -> anyhow::Result<ExternalSystem> {
    let system = ExternalSystem::load(name, set)?;
    system.check_installed()?;
    if system.lists_nodes() {
        system.remote_hosts()?;
    } else {
        system.definition().check_network(NetChoice::Auto)?;
    }
    Ok(system)
}

/// Returns the failed check of a client process that cannot start.
fn client(system: &ExternalSystem) -> Option<Check> {
    let error = system.clients().try_client().err()?;
    let Explanation { description, mut hints } = Explanation::of(&error);
    let mut state = State::Broken;
    if system.clients().client_may_need_cluster() {
        state = State::Missing;
        hints.push(
            "if it lacks only what the cluster's start makes, `ordeal system check` will pass".to_owned(),
        );
    }
    // One line has room for the client's last words and its exit status, and not for a traceback.
    let (subject, output) = split_quote(&description);
    let found = format!("{subject}: {}", output[output.len().saturating_sub(2)..].join(" "));
    Some(Check { what: "client".to_owned(), state, found, hint: Some(one_line(&hints.join("\n"))) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hint_is_printed_on_its_own_line() {
        let failed = check(
            "program ip",
            State::Missing,
            Err(anyhow::anyhow!("not there\nhint: apt-get install iproute2")),
        );
        let passed = check("loopback", State::Broken, Ok("works".to_owned()));
        let mut report = Report {
            version: 1,
            checks: vec![passed, failed],
            net: LabKind::Proxy,
            why: "no ip".to_owned(),
            can_run: true,
        };
        let expected = "ok       loopback    works\nmissing  program ip  not there\n                     \
                        hint: apt-get install iproute2\n`ordeal run` works here, with the proxy backend: no ip.\n\
                        Only the built-in store can run on the proxy. docs/machines.md has set-ups for Docker, CI and Macs.\n";
        assert_eq!(report.text(), expected);
        report.can_run = false;
        assert!(report.text().contains("does not work here: see what is broken above.\n"));
        let line = serde_json::to_string(&report).unwrap();
        assert!(line.starts_with("{\"version\":1,"), "{line}");
        assert_eq!(serde_json::from_str::<Report>(&line).unwrap(), report);
    }

    #[test]
    fn an_unwritable_directory_is_named() {
        let error = disk(Path::new("/proc/self/fdinfo")).expect_err("not even root writes there");
        assert!(format!("{error:#}").contains("/fdinfo"), "{error:#}");
        assert!(disk(tempfile::tempdir().unwrap().path()).is_ok());
        assert!(loopback().is_ok());
    }
}
