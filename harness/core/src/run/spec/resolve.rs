//! Resolves what was asked for into a [`TestSpec`]: completes the settings, chooses the fault kinds, draws the faults
//! and refuses what cannot work. It starts nothing.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use ordeal_history::check::Consistency;
use ordeal_history::check::isolation::ConsistencyModel;

use super::{Adapter, Checks, Environment, Layer, ScheduleFile, TestSpec};
use crate::artifacts::Requirement;
use crate::exit::Cause;
use crate::failure::Failure;
use crate::lab::NetChoice;
use crate::lab::clocks::{Speed, prove_speed};
use crate::node_id::NodeId;
use crate::plan::faults::added::stop;
use crate::plan::script::{check_written_for, repeated, rescale};
use crate::plan::{
    FaultKind, FaultSet, LeftOut, Options, PlannedFault, Settings, Strategy, Variation, WorkloadKind, draw,
    has_episodes, kinds, swarm,
};
use crate::run::nemesis::{check_triggers, episodes, make_tolerated};
use crate::terminal::progress::say;
use crate::units::millis;

/// A test as it was asked for.
pub struct Request {
    /// The settings of the command line.
    pub flags: Layer,
    /// The settings and the faults of a schedule.
    pub schedule: Option<ScheduleFile>,
    /// The kinds to draw faults from, if there is no schedule.
    pub faults: FaultSet,
    pub checks: Checks,
    pub environment: Environment,
}

impl Request {
    /// Returns the flags over the settings of the schedule.
    pub fn layer(&self) -> Layer {
        self.flags.clone().over(self.schedule.as_ref().map(|file| file.layer.clone()).unwrap_or_default())
    }

    /// Completes the settings and repeats the faults of a schedule. Also returns whether episodes get the default time.
    fn complete(
        &self,
        adapter: &dyn Adapter,
        mut layer: Layer,
        written: &mut Option<Vec<PlannedFault>>,
    ) -> anyhow::Result<(Layer, bool)> {
        if self.checks.stop_at_violation {
            layer.overrides.workload.get_or_insert(WorkloadKind::Register);
        }
        let mut layer = adapter.complete(layer)?;
        // The run stores the rounds that it executed.
        if layer.options.repeat.take() == Some(true) {
            let hint = "--repeat repeats the faults of a schedule\nhint: add --schedule FILE";
            let faults = written.as_mut().context(hint)?;
            *faults = repeated(faults, layer.settings().time_ms);
        }
        let Checks { require, require_ops, .. } = &self.checks;
        ensure!(
            require.is_empty() || !layer.options.speed().is_fast(),
            "--require cannot be checked at speed {}: timers are faster, but disks and processors are not\n\
             hint: add --speed 1",
            layer.options.speed()
        );
        let is_uniform = match written {
            Some(faults) => !has_episodes(faults),
            // Availability and throughput limits assume quiet time between faults.
            None => self.faults == FaultSet::Swarm || !require.is_empty() || require_ops.is_some(),
        };
        layer.options.strategy.get_or_insert(if is_uniform { Strategy::Uniform } else { Strategy::Aimed });
        let faults = written.as_deref().unwrap_or_default();
        if is_uniform {
            warn_if_longer(faults, layer.overrides.time);
        }
        resolve_upgrade(&mut layer.options, faults)?;
        // A schedule says what it wants, and older ones want neither.
        if layer.options.is_aimed() && written.is_none() && adapter.own_network().is_none() {
            if layer.options.vary.is_empty() {
                layer.options.vary = Variation::DEFAULT.into();
            }
            // Whoever leaves out power losses is not asking about them.
            let spares_power = matches!(&self.faults, FaultSet::Named(kinds) if !kinds.is_empty() && !kinds.contains(&FaultKind::Power));
            layer.options.audit.get_or_insert(!spares_power);
        }
        // Limits of availability and throughput say nothing about maintenance.
        let has_limits = !require.is_empty() || require_ops.is_some();
        let is_calm = self.faults == FaultSet::Named(Vec::new());
        if written.is_none() && !has_limits && !is_calm {
            layer.draw_action_interval(&adapter.capabilities(&layer.settings()));
        }
        let has_default_time =
            layer.options.runs_episodes() && written.is_none() && layer.overrides.time.is_none();
        if has_default_time {
            layer.overrides.time = episodes::time_for_roles(&adapter.capabilities(&layer.settings()));
        }
        if layer.options.is_aimed() {
            layer.fill_aimed_defaults();
            adapter.tune(&mut layer);
        }
        Ok((layer, has_default_time))
    }

    /// Returns the final settings, the faults and the kinds that are left out.
    fn plan(
        &self,
        adapter: &dyn Adapter,
        layer: &mut Layer,
        written: Option<Vec<PlannedFault>>,
    ) -> anyhow::Result<(Settings, Vec<PlannedFault>, Vec<LeftOut>)> {
        let (mut settings, options, net) = (layer.settings(), &mut layer.options, self.environment.net);
        settings.check()?;
        let wanted = match &written {
            Some(faults) if has_episodes(faults) => options.episode_faults.clone().unwrap_or(FaultSet::All),
            Some(faults) => FaultSet::Named(kinds(faults)),
            None => self.faults.clone(),
        };
        let allowed = adapter.allowed_faults(&settings, net, (&wanted, options));
        let left_out;
        (settings.faults, left_out) =
            wanted.resolve_for(&allowed, written.is_none() && !options.runs_episodes())?;
        let (nodes, declared) = (adapter.nodes(&settings)?, adapter.capabilities(&settings));
        options.auto_time &= options.upgrade_from.is_none();
        let faults = written.unwrap_or_else(|| self.draw(adapter, &mut settings, options, &nodes));
        // As a file's default, `auto` applies only to episodes.
        options.auto_time &= has_episodes(&faults);
        ensure!(
            options.auto_time || !self.flags.options.auto_time,
            "--time auto needs episodes, and no --upgrade-from\nhint: give a duration, such as --time 2m"
        );
        if options.auto_time {
            settings.time_ms = 1_000 * Options::AUTO_TIME_MAX.as_secs();
        }
        options.episode_faults = has_episodes(&faults).then(|| FaultSet::Named(settings.faults.clone()));
        episodes::validate(&faults, &settings, &declared)?;
        check_measurable(&self.checks.require, &settings.faults)?;
        let is_routed = adapter.own_network().is_some();
        self.check_flags(options, &settings, &faults, is_routed)?;
        check_speed(options.speed(), is_routed)?;
        check_stalls(options, &self.checks)?;
        check_written_for(&faults, &settings, &nodes)?;
        check_triggers(&faults, settings.nodes, (declared.reports_leader, is_routed), net)?;
        Ok((settings, faults, left_out))
    }

    /// Draws the faults from the seed. A swarm also narrows the kinds in `settings`.
    fn draw(
        &self,
        adapter: &dyn Adapter,
        settings: &mut Settings,
        options: &Options,
        nodes: &[NodeId],
    ) -> Vec<PlannedFault> {
        if let Some(faults) = adapter.draw_faults(settings, nodes).filter(|_| !options.runs_episodes()) {
            return faults;
        }
        let mut declared = adapter.capabilities(settings);
        let swarmed = (self.faults == FaultSet::Swarm).then(|| swarm(settings));
        swarmed.iter().for_each(|faults| settings.faults = kinds(faults));
        if !options.runs_episodes() {
            let mut faults = swarmed.unwrap_or_else(|| draw(settings).faults);
            faults.iter_mut().for_each(|planned| make_tolerated(&mut planned.fault, &declared));
            for planned in faults.iter_mut().filter(|_| options.only_stops == Some(true)) {
                planned.fault = stop::in_place_of_kill(planned.fault.clone());
            }
            return faults;
        }
        // An action is not a fault kind, so a list of kinds does not include it.
        declared.actions.retain(|_| !matches!(self.faults, FaultSet::Named(_)));
        // Without power losses there is no `crash-point`, although the machine may be able to watch the files.
        let kill_points = !(declared.tolerates_power_loss && settings.faults.contains(&FaultKind::Power))
            && options.only_stops != Some(true)
            && !crate::run::capabilities(1, 1, self.environment.net).refused.contains_key(&FaultKind::Power);
        episodes::draw(settings, options, &declared, kill_points)
    }

    fn check_flags(
        &self,
        options: &Options,
        settings: &Settings,
        faults: &[PlannedFault],
        is_routed: bool,
    ) -> anyhow::Result<()> {
        let (Environment { net, pcap, .. }, is_online) = (&self.environment, self.checks.stop_at_violation);
        ensure!(
            self.flags.options.nemesis.is_empty()
                || (self.schedule.is_none() && (options.has_uniform_nemesis() || has_episodes(faults))),
            "--nemesis chooses episodes\nhint: use --strategy aimed, and no --schedule"
        );
        if let Some(name) = options.first.iter().find(|name| !episodes::can_come_first(name)) {
            bail!(
                "--first: {name:?} is neither an episode nor a fault kind\nhint: docs/faults.md lists both"
            );
        }
        let is_weaker = |model: &ConsistencyModel| model.consistency() < Some(Consistency::Linearizable);
        ensure!(
            !is_online || !options.consistency_models.iter().any(is_weaker),
            "--stop-at-violation checks only linearizability\nhint: use --consistency-models linearizable"
        );
        ensure!(
            !pcap || !is_routed,
            "--pcap: Maelstrom nodes send no packets\nhint: leave it out; messages.log has every message"
        );
        ensure!(
            !pcap || *net != NetChoice::Proxy,
            "--pcap: the proxy backend cannot capture packets\nhint: leave out either --pcap or --net proxy"
        );
        ensure!(
            !is_online || settings.workload == WorkloadKind::Register,
            "--stop-at-violation: workload {} cannot be checked online\nhint: use --workload register",
            options.workload_name(settings)
        );
        Ok(())
    }
}

/// Resolves a request. `layer` is [`Request::layer`], with a seed and the parameters that the adapter has drawn.
pub fn resolve(request: Request, adapter: Arc<dyn Adapter>, mut layer: Layer) -> Result<TestSpec, Failure> {
    let (usage, time) = (Failure::of(Cause::Usage), request.flags.overrides.time);
    let mut written = None;
    if let Some(schedule) = &request.schedule {
        let mut faults = schedule.faults(&adapter.capabilities(&layer.settings()))?;
        if let Some((from, to)) = schedule.layer.options.speed.zip(request.flags.options.speed) {
            // `--time` is already meant for the new speed.
            rescale(&mut faults, layer.overrides.time.as_mut().filter(|_| time.is_none()), from, to);
        }
        written = Some(truncated(faults, time));
    }
    let (mut layer, has_default_time) = request.complete(&*adapter, layer, &mut written).map_err(&usage)?;
    if let Some(schedule) = &request.schedule {
        // Which faults a role takes depends on the workload, which is known only now.
        schedule.parse(&adapter.capabilities(&layer.settings()))?;
    }
    let (settings, faults, left_out) = request.plan(&*adapter, &mut layer, written).map_err(usage)?;
    let spec = TestSpec::new(adapter, layer, (settings, faults), request.environment)?;
    // An upgrade divides the time into its phases.
    let may_extend = has_default_time && !spec.options.auto_time && spec.options.upgrade_from.is_none();
    Ok(TestSpec { left_out, may_extend, checks: request.checks, ..spec })
}

/// Rejects a requirement that applies to none of the run's faults, because it would hold vacuously.
pub fn check_measurable(requirements: &[Requirement], faults: &[FaultKind]) -> anyhow::Result<()> {
    let vacuous =
        requirements.iter().find(|requirement| !faults.iter().any(|kind| requirement.is_about(*kind)));
    let Some(vacuous) = vacuous else { return Ok(()) };
    let names: Vec<String> = faults.iter().map(FaultKind::to_string).collect();
    let available = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
    bail!(
        "--require {vacuous}: the run has no such fault\nhint: its faults are {available}; --faults adds others"
    )
}

/// Refuses a speed that cannot work.
fn check_speed(speed: Speed, is_routed: bool) -> anyhow::Result<()> {
    if !speed.is_fast() {
        return Ok(());
    }
    ensure!(
        !is_routed,
        "--speed does not apply to Maelstrom nodes, whose network keeps real time\nhint: leave it out"
    );
    prove_speed().map(drop).map_err(|error| {
        anyhow::anyhow!("--speed {speed} is unavailable on this machine: {error:#}\nhint: use --speed 1, or see `ordeal doctor`")
    })
}

/// Refuses stalls where they cannot work.
fn check_stalls(options: &Options, checks: &Checks) -> anyhow::Result<()> {
    if !options.has_stalls() {
        return Ok(());
    }
    let hint = "hint: leave `stalls` out of --faults, and give no --stall-at";
    ensure!(
        checks.require.is_empty(),
        "--require cannot be checked with stalls, which delay the nodes at all times\n{hint}"
    );
    crate::lab::stalls::prove_stalls()
        .map_err(|error| anyhow::anyhow!("fault `stalls` is unavailable on this machine: {error:#}\n{hint}"))
}

/// Drops the faults that start after `--time`, and shortens those that end after it.
fn truncated(mut faults: Vec<PlannedFault>, time: Option<Duration>) -> Vec<PlannedFault> {
    let Some(time) = time else { return faults };
    let (time_ms, all) = (millis(time), faults.len());
    faults.retain(|planned| planned.at_ms < time_ms);
    for planned in &mut faults {
        planned.for_ms = planned.for_ms.min(time_ms - planned.at_ms);
    }
    if let late @ 1.. = all - faults.len() {
        say(&format!("{late} of {all} faults of the schedule start after --time and are skipped"));
    }
    faults
}

/// Warns if the faults outlast the run. A recorded schedule may do so slightly; one with a typo, by hours.
fn warn_if_longer(faults: &[PlannedFault], time: Option<Duration>) {
    let last = Duration::from_millis(faults.iter().map(PlannedFault::until_ms).max().unwrap_or(0));
    if let Some(time) = time.filter(|time| last > *time) {
        say(&format!("the faults of the schedule last for {last:.1?}, longer than the run's {time:.1?}"));
    }
}

/// Checks `--upgrade-from`, and makes its path absolute for the stored schedule.
fn resolve_upgrade(options: &mut Options, faults: &[PlannedFault]) -> anyhow::Result<()> {
    let Some(old) = &options.upgrade_from else { return Ok(()) };
    ensure!(
        options.runs_episodes() && (faults.is_empty() || has_episodes(faults)),
        "--upgrade-from replaces nodes between episodes\nhint: use --strategy aimed, and no timed faults"
    );
    // The adapter of a system file has checked its assignments, or its preset.
    if options.system.is_some() && !old.exists() {
        return Ok(());
    }
    ensure!(
        old.is_file() || options.system.is_some(),
        "--upgrade-from {}: not a file\nhint: name an older `ordeal`",
        old.display()
    );
    options.upgrade_from = Some(old.canonicalize()?);
    Ok(())
}
