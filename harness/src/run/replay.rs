//! Runs a stored schedule again and decides whether it failed in the same way.

use std::path::PathBuf;

use anyhow::{Context, bail};
use ordeal_history::Budget;

use super::progress::Screen;
use super::{Order, carry_out, setup};
use crate::artifacts::{Event, FaultCount, Requirement, RunDir, RunState, Store, Summary};
use crate::exit::Cause;
use crate::lab::{self, Choice, LabKind, NetChoice};
use crate::plan::{FaultSet, Options, Script, WorkloadKind, check_written_for, kinds};
use crate::system::external::FILE_NAME;

/// Where a command goes on that plays runs.
pub enum Entry {
    /// In another process, inside a lab, which has said everything; its exit code.
    Elsewhere(u8),
    /// Here, in this lab.
    Here(Choice),
}

/// Chooses a lab, and goes inside if it is the kernel's.
///
/// # Errors
/// When there is none.
pub fn enter(net: NetChoice) -> anyhow::Result<Entry> {
    let choice = lab::choose(net)?;
    if choice.kind == LabKind::Kernel && !lab::is_inside() {
        return Ok(Entry::Elsewhere(lab::reexec_inside(&choice)?));
    }
    Ok(Entry::Here(choice))
}

/// Like [`enter`], but Maelstrom nodes need no namespaces.
pub(crate) fn enter_for(options: &Options, net: NetChoice) -> anyhow::Result<Entry> {
    if !options.is_maelstrom() {
        return enter(net);
    }
    let why = "the router of Maelstrom messages".to_owned();
    Ok(Entry::Here(Choice { kind: LabKind::Proxy, why, pids: false, untreated: None }))
}

/// A stored run that can be replayed.
#[derive(Debug)]
pub struct Again {
    /// Its exit code: whatever ends with the same is the same.
    pub code: u8,
    /// Its schedule.
    pub script: Script,
    /// Faults that it missed itself.
    missed: usize,
    choice: Choice,
    pub(crate) options: Options,
    require_ops: Option<usize>,
    require: Vec<Requirement>,
}

impl Again {
    /// Reads a run.
    ///
    /// # Errors
    /// When it was not judged, was a scenario, has no schedule that can be read, or does not say what it missed.
    pub fn of(dir: &RunDir, choice: Choice) -> anyhow::Result<Again> {
        let plan = dir.read_plan()?;
        if let Some(scenario) = plan.scenario {
            let seed = plan.settings.seed;
            bail!(
                "run {} has no schedule\nhint: `ordeal run --scenario {scenario} --seed {seed}` plays it again",
                dir.name()
            );
        }
        let RunState::Judged(summary) = dir.state()? else {
            bail!(
                "run {} was not judged: nobody knows what is to come again\nhint: `ordeal list` shows those that were",
                dir.name()
            );
        };
        if summary.exit == Cause::Requirement.code() && summary.require_ops.is_none() {
            bail!(
                "run {} is of an older version, and does not say how many operations were required of it\n\
                 hint: `ordeal run --schedule {} --require-ops N` plays it again",
                dir.name(),
                dir.schedule().display()
            );
        }
        let path = dir.schedule();
        let text = std::fs::read_to_string(&path).with_context(|| path.display().to_string())?;
        let (script, mut options) =
            Script::with_options(&text).with_context(|| path.display().to_string())?;
        if let (false, Some(system)) = (options.is_maelstrom(), &mut options.system) {
            // The original file may have changed since.
            *system = std::path::absolute(dir.path().join(FILE_NAME))?.display().to_string();
        }
        let (code, missed, require_ops) = (summary.exit, missed(&summary.faults), summary.require_ops);
        Ok(Again { code, script, missed, choice, options, require_ops, require: dir.read_requirements()? })
    }

    /// Plays a schedule as a run that says nothing, and is kept in this store.
    ///
    /// # Errors
    /// When it could not even begin.
    pub fn play(&self, script: &Script, store: PathBuf) -> anyhow::Result<Summary> {
        let kinds = match &self.options.episode_faults {
            Some(FaultSet::Named(kinds)) => kinds.clone(),
            _ => kinds(&script.faults),
        };
        let settings = script.asked.settings(0, kinds);
        settings.check()?;
        check_written_for(&script.faults, &settings, &setup::nodes(&settings, &self.options)?)?;
        let node_bin = match &script.asked.node_bin {
            Some(path) => path.clone(),
            None => std::env::current_exe()?,
        };
        let order = Order {
            written: Some(script.faults.clone()),
            left_out: Vec::new(),
            store,
            net: NetChoice::Auto,
            node_bin,
            node_args: script.asked.node_args.clone(),
            budget: Budget::default(),
            require_ops: self.require_ops,
            require: self.require.clone(),
            // What is found early is found sooner.
            stop_at_violation: self.code == Cause::NotLinearizable.code()
                && settings.workload == WorkloadKind::Register,
            pcap: false,
            settings,
        };
        lab::apart(self.choice.kind, || {
            let system = setup::system(&order, &self.options)?;
            carry_out(&order, &self.options, self.choice.clone(), system, &Screen::silent())
        })
    }

    /// Whether a run ended in the same way: with that exit code, or with a more important one beside it.
    #[must_use]
    pub fn is_same(&self, summary: &Summary) -> bool {
        summary.exit == self.code || has(summary, self.code)
    }

    /// Whether a run that ended otherwise says nothing: faults could not be carried out, or more of them were missed than in the run
    /// that is played again.
    #[must_use]
    pub fn says_nothing(&self, summary: &Summary) -> bool {
        // Episodes choose their own faults, so their counts are not comparable.
        let missed_more = self.options.episode_faults.is_none() && missed(&summary.faults) > self.missed;
        !self.is_same(summary) && (has(summary, Cause::SetUp.code()) || missed_more)
    }
}

/// Faults that never came.
fn missed(faults: &[FaultCount]) -> usize {
    faults.iter().map(|count| count.missed).sum()
}

/// Whether this is among the reasons why a run is no success.
#[must_use]
pub fn has(summary: &Summary, code: u8) -> bool {
    summary.findings.iter().any(|finding| finding.code == code)
}

/// When it showed that a run fails, in milliseconds since its clients began, if that has a moment.
///
/// # Errors
/// When its events cannot be read.
pub fn shown_ms(dir: &std::path::Path, summary: &Summary) -> anyhow::Result<Option<u64>> {
    let events = Store::at(dir).find(&summary.dir)?.read_events()?;
    let clients_ns = events.iter().find_map(|event| match event {
        Event::Phase { at_ns, phase } if phase == "clients" => Some(*at_ns),
        _ => None,
    });
    let crashed_ns = events.iter().find_map(|event| match event {
        Event::Crashed { at_ns, .. } => Some(*at_ns),
        _ => None,
    });
    let violated_ns = summary.anomalies.iter().map(|anomaly| anomaly.at_ns).min();
    let shown_ns = violated_ns.or(crashed_ns);
    Ok(shown_ns.zip(clients_ns).map(|(shown_ns, clients_ns)| shown_ns.saturating_sub(clients_ns) / 1_000_000))
}
