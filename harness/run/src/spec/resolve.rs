//! Resolves what was asked for into a [`TestSpec`]: completes the settings, chooses the fault kinds, draws the faults
//! and refuses what cannot work. It starts nothing.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use ordeal_base::units::millis;
use ordeal_client::wire::NodeId;
use ordeal_cluster::roles_of;
use ordeal_history::check::Consistency;
use ordeal_history::check::isolation::ConsistencyModel;
use ordeal_lab::NetChoice;
use ordeal_lab::clocks::{Speed, prove_speed};
use ordeal_output::exit::Cause;
use ordeal_output::failure::Failure;
use ordeal_output::progress::say;
use ordeal_plan::entry::kinds_of;
use ordeal_plan::injectable::Topology;
use ordeal_plan::shared_slots::share_slots;
use ordeal_plan::timing::{close_open_ends, repeated, rescale};
use ordeal_plan::validate::{check_nodes, check_parameters};
use ordeal_plan::{
    Entry, Fault, FaultKind, FaultSelection, Goal, KindSet, LeftOut, Options, Settings, Start, Strategy,
    Variation, Verb, WorkloadName, has_episodes, swarm, timed_families,
};
use ordeal_system::Capabilities;
use ordeal_system::running::Deployment;

use super::kinds::{KindRules, check_measurable};
use super::{Adapter, Checks, Environment, ScheduleFile, TestSpec, consent, draw};
use crate::episodes;
use crate::nemesis::{check_triggers, make_tolerated};
use crate::request::Guidance;

/// After this many set-ups that conflict with the flags, a run takes the default one.
const SETUP_DRAWS_MAX: u32 = 16;

/// A [`RunRequest`](crate::request::RunRequest) whose schedule has been read.
pub struct LoadedRequest {
    /// The settings of the command line.
    pub flags: Options,
    /// The settings and the faults of a schedule.
    pub schedule: Option<ScheduleFile>,
    /// The kinds to draw faults from, if there is no schedule.
    pub faults: FaultSelection,
    /// The same, only if the command line has them.
    pub named_faults: Option<FaultSelection>,
    pub checks: Checks,
    pub environment: Environment,
    pub guidance: Guidance,
}

/// The settings and the entries of a test. [`TestSpec`] describes the fields.
struct Planned {
    settings: Settings,
    entries: Vec<Entry>,
    requested: KindSet,
    left_out: Vec<LeftOut>,
}

impl LoadedRequest {
    /// Returns the flags over the settings of the schedule.
    pub fn options(&self) -> Options {
        let mut flags = self.flags.clone();
        flags.select_stalls(self.faults);
        flags.over(self.schedule.as_ref().map(|file| file.options.clone()).unwrap_or_default())
    }

    /// Completes the settings and repeats the faults of a schedule. Also returns whether episodes get the default time.
    fn complete(
        &self,
        adapter: &dyn Adapter,
        mut options: Options,
        written: &mut Option<Vec<Entry>>,
    ) -> anyhow::Result<(Options, bool)> {
        if self.checks.stop_at_violation {
            options.workload.get_or_insert(WorkloadName::REGISTER);
        }
        let has_given_rate = options.rate.is_some();
        resolve_time_limit(&mut options)?;
        let mut options = adapter.complete(options)?;
        close_open_ends(written.as_deref_mut().unwrap_or_default(), options.settings().time_ms);
        // The run stores the rounds that it executed.
        if options.repeat.take() == Some(true) {
            let hint = "--repeat repeats the faults of a schedule\nhint: add --schedule FILE";
            let faults = written.as_mut().context(hint)?;
            *faults = repeated(faults, options.settings().time_ms);
        }
        let Checks { require, require_ops, .. } = &self.checks;
        ensure!(
            require.is_empty() || !options.speed().is_fast(),
            "--require cannot be checked at speed {}: timers are faster, but disks and processors are not\n\
             hint: add --speed 1",
            options.speed()
        );
        let is_uniform = match written {
            Some(faults) => !has_episodes(faults),
            // Availability and throughput limits assume quiet time between faults.
            None => self.faults.start == Start::Swarm || !require.is_empty() || require_ops.is_some(),
        };
        options.strategy.get_or_insert(if is_uniform { Strategy::Uniform } else { Strategy::Aimed });
        let faults = written.as_deref().unwrap_or_default();
        if is_uniform {
            warn_if_longer(faults, options.time);
        }
        resolve_upgrade(&mut options, faults)?;
        let families = self.faults.kinds().families();
        let is_calm = families.is_empty();
        // A schedule says what it wants, and older ones want neither.
        if options.is_aimed() && written.is_none() && adapter.own_network().is_none() {
            if options.vary.is_empty() {
                options.vary = Variation::DEFAULT.into();
            }
            // Whoever leaves out power losses is not asking about them.
            options.audit.get_or_insert(is_calm || families.contains(&FaultKind::Power));
        }
        // Limits of availability and throughput say nothing about maintenance.
        let has_limits = !require.is_empty() || require_ops.is_some();
        if written.is_none() && !has_limits && !is_calm {
            let system = adapter.capabilities(&options.settings());
            match draw::generator_of(&options, Variation::Actions) {
                Some(mut rng) if options.action_interval.is_none() && options.is_aimed() => {
                    let mut drawn = draw::action_intervals(&system, &mut rng);
                    drawn.retain(|action| options.action.iter().all(|given| given.name != action.name));
                    options.action.extend(drawn);
                }
                _ => options.draw_action_interval(&system),
            }
        }
        let has_default_time = options.runs_episodes() && written.is_none() && options.time.is_none();
        if has_default_time {
            options.time = episodes::time_for_roles(&adapter.capabilities(&options.settings()));
        }
        if options.is_aimed() {
            options.fill_aimed_defaults();
            adapter.tune(&mut options);
        }
        if options.is_aimed() && written.is_none() && !has_limits {
            draw_load(adapter, &mut options, has_given_rate);
        }
        Ok((options, has_default_time))
    }

    /// Returns the options with a drawn set-up that suits them, or else as they are.
    fn with_setup(&self, adapter: &dyn Adapter, options: Options) -> Options {
        // A schedule and a Rust test have their own, and only one workload can be checked online.
        if self.schedule.is_some() || options.test.is_some() || self.checks.stop_at_violation {
            return options;
        }
        let Some(mut rng) = draw::generator_of(&options, Variation::Setup) else { return options };
        let first: KindSet = options.first.iter().filter_map(|name| FaultKind::find(name)).collect();
        let first = first.union(options.goal_kinds());
        let mut fallback = None;
        for _ in 0..SETUP_DRAWS_MAX {
            let mut drawn = options.clone();
            adapter.draw_setup(&mut drawn, &mut rng);
            // The trial must not print the warnings of `--first`.
            let mut trial = drawn.clone();
            trial.first.clear();
            if let Ok((mut completed, _)) = self.complete(adapter, trial, &mut None)
                && self.plan(adapter, &mut completed, None).is_ok()
            {
                // A night names the kinds that it still lacks, and some need a certain set-up.
                let allowed = adapter.allowed_faults(
                    &completed.settings(),
                    self.environment.net,
                    self.faults,
                    &completed,
                );
                if allowed
                    .resolve(self.faults, false)
                    .is_ok_and(|available| first.difference(available.kinds).is_empty())
                {
                    return drawn;
                }
                fallback.get_or_insert(drawn);
            }
        }
        fallback.unwrap_or(options)
    }

    /// Returns the families that a draw of fault kinds must keep, because a flag names them or needs them.
    fn required_families(&self, options: &Options) -> Vec<FaultKind> {
        let mut families = self.faults.named.families();
        families.extend(self.checks.require.iter().filter_map(|limit| Some(limit.kind?.family())));
        families.extend(options.goal_kinds().families());
        for name in options.first.iter().chain(&options.nemesis) {
            families.extend(episodes::needed_families(name));
            if let Some(kind) = FaultKind::find(name) {
                families.push(kind.family());
            }
        }
        families
    }

    /// Chooses the fault kinds, draws the entries unless they are written, and refuses what cannot work.
    fn plan(
        &self,
        adapter: &dyn Adapter,
        options: &mut Options,
        written: Option<Vec<Entry>>,
    ) -> anyhow::Result<Planned> {
        let mut settings = options.settings();
        settings.check()?;
        let kinds_rng = draw::generator_of(options, Variation::Faults);
        let net = self.environment.net;

        // 1. Find the kinds that are wanted and available.
        let wanted = match &written {
            Some(entries) if has_episodes(entries) => options.episode_faults.unwrap_or(FaultSelection::ALL),
            Some(entries) => FaultSelection::exactly(kinds_of(entries)),
            None => self.faults,
        };
        let is_uniform = written.is_none() && !options.runs_episodes();
        let mut available =
            adapter.allowed_faults(&settings, net, wanted, options).resolve(wanted, is_uniform)?;
        let nodes = adapter.nodes(&settings)?;
        let system = adapter.capabilities(&settings);
        if let Some(mut rng) = kinds_rng
            && written.is_none()
            && !is_uniform
            && wanted.start == Start::All
        {
            // A kind that no role takes would leave the run without faults.
            let roles = roles_of(&system, &nodes);
            let usable = available.kinds.filter(|kind| {
                wanted.named.contains(kind) || roles.iter().any(|role| role.kinds().can_inject(kind))
            });
            let required = self.required_families(options);
            let position = draw::Rotation::FaultKinds.position(settings.seed);
            available.kinds = ordeal_search::swarm::fault_kinds(usable, &required, position, &mut rng);
            if !available.kinds.families().contains(&FaultKind::Power) {
                options.audit = self.flags.audit;
            }
        }
        settings.faults = available.kinds.families();
        let rules = KindRules {
            allowed: options.adjust_kinds(available.kinds),
            roles: &roles_of(&system, &nodes),
            net,
            is_routed: adapter.own_network().is_some(),
            runs_episodes: options.runs_episodes(),
        };

        // 2. Draw the entries. A swarm narrows the families in the settings.
        options.auto_time &= options.upgrade_from.is_none();
        let mut requested = KindSet::default();
        let entries = if let Some(entries) = written {
            entries
        } else {
            // A goal puts its kind first, which also requests it. One that is impossible is refused below.
            for kind in rules.possible(options.goal_kinds()).iter() {
                options.first.push(kind.to_string());
            }
            requested = rules.requested(wanted.named, &self.checks.require, &options.first)?;
            if is_uniform {
                let mut entries = self.draw_timed(adapter, &mut settings, &nodes);
                share_slots(&mut entries, rules.of_uniform_plan(requested), &settings, rules.roles);
                entries
            } else {
                self.draw_episodes(adapter, &mut settings, options, rules.allowed, requested)
            }
        };

        // 3. Complete the settings that only episodes have. As a file's default, `auto` applies only to them.
        options.auto_time &= has_episodes(&entries);
        ensure!(
            options.auto_time || !self.flags.auto_time,
            "--time auto needs episodes, and no --upgrade-from\nhint: give a duration, such as --time 2m"
        );
        if options.auto_time {
            settings.time_ms = 1_000 * Options::AUTO_TIME_MAX.as_secs();
        }
        let of_episodes = FaultSelection::exactly(rules.allowed.within(&settings.faults));
        options.episode_faults = if has_episodes(&entries) { Some(of_episodes) } else { None };

        // 4. Check the whole.
        let kinds = options.kinds_of_entries(&settings, &entries);
        episodes::validate(&entries, &settings, kinds, &system)?;
        check_actions(options, &entries, &system.actions)?;
        check_measurable(&self.checks.require, kinds)?;
        for goal in &options.until {
            goal.check(&entries, rules.taken_by_roles(kinds))?;
        }
        self.check_flags(options, &settings, &entries, rules.is_routed)?;
        check_speed(options.speed(), rules.is_routed)?;
        check_stalls(options, &self.checks)?;
        check_nodes(&entries, &settings, &nodes)?;
        if self.schedule.is_some() {
            check_parameters(&entries, &Topology::of_run(&system, &nodes, &settings))?;
            rules.check_network(kinds_of(&entries))?;
        }
        check_triggers(&entries, settings.nodes, system.reports_leader, rules.is_routed, net)?;
        Ok(Planned {
            settings,
            entries,
            requested: requested.intersection(kinds),
            left_out: available.left_out,
        })
    }

    /// Draws the faults of the base kinds for the uniform strategy.
    fn draw_timed(&self, adapter: &dyn Adapter, settings: &mut Settings, nodes: &[NodeId]) -> Vec<Entry> {
        if let Some(faults) = adapter.draw_faults(settings, nodes) {
            return faults;
        }
        let mut faults;
        if self.faults.start == Start::Swarm {
            faults = swarm(settings);
            settings.faults = timed_families(&faults);
        } else {
            faults = ordeal_plan::draw(settings).entries;
        }
        let system = adapter.capabilities(settings);
        for fault in faults.iter_mut().filter_map(Entry::fault_mut) {
            make_tolerated(fault, &system);
        }
        faults
    }

    fn draw_episodes(
        &self,
        adapter: &dyn Adapter,
        settings: &mut Settings,
        options: &Options,
        allowed: KindSet,
        requested: KindSet,
    ) -> Vec<Entry> {
        let mut system = adapter.capabilities(settings);
        match self.faults.start {
            Start::All => {}
            Start::Swarm => settings.faults = timed_families(&swarm(settings)),
            // An action is not a fault kind, so a list of kinds does not include it.
            Start::Nothing => system.actions.clear(),
        }
        // Without power losses there is no `crash-point`, although the machine may be able to watch the files.
        let has_crash_points = system.tolerates_power_loss && settings.faults.contains(&FaultKind::Power);
        let has_kill_points = !has_crash_points
            && !crate::capabilities(1, 1, self.environment.net).refused.contains_key(&FaultKind::Power);
        let kinds = allowed.within(&settings.faults);
        let requested = requested.intersection(kinds);
        episodes::Planner { settings, options, system: &system, kinds, requested, has_kill_points }.draw()
    }

    fn check_flags(
        &self,
        options: &Options,
        settings: &Settings,
        faults: &[Entry],
        is_routed: bool,
    ) -> anyhow::Result<()> {
        let Environment { net, pcap, .. } = &self.environment;
        let is_online = self.checks.stop_at_violation;
        ensure!(
            self.flags.nemesis.is_empty()
                || (self.schedule.is_none() && (options.has_uniform_nemesis() || has_episodes(faults))),
            "--nemesis chooses episodes\nhint: use --strategy aimed, and no --schedule"
        );
        if let Some(name) = options.first.iter().find(|name| !episodes::can_come_first(name)) {
            bail!(
                "--first: {name:?} is neither an episode nor a fault kind\nhint: see docs/schedules.md and docs/faults.md"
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
            !is_online || settings.workload == WorkloadName::REGISTER,
            "--stop-at-violation: workload {} cannot be checked online\nhint: use --workload register",
            settings.workload
        );
        Ok(())
    }
}

/// Resolves a request. `options` is [`LoadedRequest::options`], with a seed and the parameters that the adapter has drawn.
pub fn resolve(
    mut request: LoadedRequest,
    adapter: Arc<dyn Adapter>,
    mut options: Options,
) -> Result<TestSpec, Failure> {
    let usage = Failure::of(Cause::Usage);
    let time = request.flags.time;
    let mut late_faults = Vec::new();
    let mut written = None;
    if let Some(schedule) = &request.schedule {
        let mut faults = schedule.faults(&adapter.capabilities(&options.settings()))?;
        if let Some((from, to)) = schedule.options.speed.zip(request.flags.speed) {
            // `--time` is already meant for the new speed.
            let stored_time = if time.is_none() { options.time.as_mut() } else { None };
            rescale(&mut faults, stored_time, from, to);
        }
        if let Some(time) = time {
            late_faults = truncate(&mut faults, millis(time));
        }
        written = Some(faults);
    }
    let written_entries = written.as_ref().map_or(0, Vec::len);
    match adapter.deployment() {
        Some((_, deployment)) => {
            let kinds = consent::restrict(&mut request, &mut options, written.as_deref()).map_err(&usage)?;
            check_deployment(deployment, kinds, &adapter.capabilities(&options.settings()))
                .map_err(&usage)?;
        }
        None if request.schedule.is_some() && request.named_faults.is_some() => {
            return Err(usage(anyhow!(
                "--schedule and --faults both choose the faults\nhint: leave one out"
            )));
        }
        None => {}
    }
    let options = request.with_setup(&*adapter, options);
    let (mut options, has_default_time) =
        request.complete(&*adapter, options, &mut written).map_err(&usage)?;
    if let Some(schedule) = &request.schedule {
        // Which faults a role takes depends on the workload, which is known only now.
        schedule.parse(&adapter.capabilities(&options.settings()))?;
    }
    let Planned { settings, entries, requested, left_out } =
        request.plan(&*adapter, &mut options, written).map_err(usage)?;
    let node_bin = super::node_bin(&options)?;
    let node_args = super::node_args(options.node_args.clone())?;
    let spec = TestSpec::of_entries(adapter, settings, entries, options, request.environment);
    // An upgrade divides the time into its phases.
    let may_extend = has_default_time && !spec.options.auto_time && spec.options.upgrade_from.is_none();
    Ok(TestSpec {
        is_written: request.schedule.is_some(),
        written_entries,
        late_faults,
        requested: requested.union(spec.requested),
        excluded: request.faults.excluded.union(spec.excluded),
        node_bin,
        node_args,
        left_out,
        may_extend,
        checks: request.checks,
        guidance: request.guidance,
        ..spec
    })
}

/// Gives a run with goals its time limit. That must come before the system's defaults, whose time is a length.
fn resolve_time_limit(options: &mut Options) -> anyhow::Result<()> {
    if options.until.is_empty() {
        return Ok(());
    }
    ensure!(
        !options.auto_time,
        "--until and --time auto both say when the run ends\nhint: leave one out, or give a limit such as --time 30m"
    );
    ensure!(
        options.upgrade_from.is_none(),
        "--until cannot end an upgrade, which divides the run's time among the nodes\nhint: use --time instead"
    );
    options.time.get_or_insert(Goal::TIME_LIMIT);
    Ok(())
}

/// Draws the rate and then the mix, whose amount of data depends on it.
fn draw_load(adapter: &dyn Adapter, options: &mut Options, has_given_rate: bool) {
    if adapter.own_network().is_some() {
        return;
    }
    let system = adapter.capabilities(&options.settings());
    if !has_given_rate && let Some(mut rng) = draw::generator_of(options, Variation::Rate) {
        let may_rise = !system.runs_commands
            && adapter.deployment().is_none()
            && options.settings().workload.as_str() != ordeal_system::file::jobs::WORKLOAD;
        let Settings { rate, time_ms, .. } = options.settings();
        let drawn = draw::rate(rate, may_rise, &mut rng);
        // A time limit says nothing about the length of the run.
        options.rate =
            Some(if options.until.is_empty() { drawn.min(draw::rate_max(time_ms)) } else { drawn });
    }
    if options.mix.is_none()
        && let Some(mut rng) = draw::generator_of(options, Variation::Workload)
    {
        options.mix = Some(draw::mix(options, &system, &mut rng));
    }
}

/// Refuses the kinds for which a running node that takes them has no command.
fn check_deployment(
    deployment: &dyn Deployment,
    kinds: KindSet,
    system: &Capabilities,
) -> anyhow::Result<()> {
    let nodes = Vec::from_iter(deployment.addresses().keys().copied());
    for role in roles_of(system, &nodes) {
        // A link to a role that takes no partition is cut at both of its ends.
        for kind in kinds.iter().filter(|&kind| kind == FaultKind::Partition || role.kinds().contains(kind)) {
            if let Some(reason) = role.nodes.iter().find_map(|&node| deployment.obstacle(kind, node)) {
                bail!("fault `{kind}` is unavailable: {reason}\nhint: see docs/running-clusters.md");
            }
        }
    }
    Ok(())
}

/// Refuses an action that the system does not have.
fn check_actions(options: &Options, entries: &[Entry], actions: &[String]) -> anyhow::Result<()> {
    let mut names: Vec<&String> = options.action.iter().map(|action| &action.name).collect();
    for step in entries.iter().filter_map(Entry::episode).flat_map(|episode| &episode.sequence.walk) {
        if let Verb::Action(name) = &step.verb {
            names.push(name);
        }
    }
    let Some(name) = names.into_iter().find(|name| !actions.contains(name)) else { return Ok(()) };
    if actions.is_empty() {
        bail!("the system has no action {name:?}\nhint: a system file declares them under [actions]");
    }
    bail!("the system has no action {name:?}\nhint: its actions are {}", actions.join(", "))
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
    ordeal_lab::stalls::prove_stalls()
        .map_err(|error| anyhow::anyhow!("fault `stalls` is unavailable on this machine: {error:#}\n{hint}"))
}

/// Drops the entries that start after `--time`, and shortens those that end after it. Returns the dropped faults.
fn truncate(entries: &mut Vec<Entry>, time_ms: u64) -> Vec<Fault> {
    let all = entries.len();
    let late = entries.split_off(entries.partition_point(|entry| entry.at_ms < time_ms));
    for entry in entries {
        entry.for_ms = entry.for_ms.min(time_ms - entry.at_ms);
    }
    if !late.is_empty() {
        say(&format!("{} of {all} faults of the schedule start after --time and are skipped", late.len()));
    }
    late.iter().flat_map(Entry::faults).cloned().collect()
}

/// Warns if the faults outlast the run. A recorded schedule may do so slightly; one with a typo, by hours.
fn warn_if_longer(faults: &[Entry], time: Option<Duration>) {
    let last = Duration::from_millis(faults.iter().map(Entry::until_ms).max().unwrap_or(0));
    if let Some(time) = time.filter(|time| last > *time) {
        say(&format!("the faults of the schedule last for {last:.1?}, longer than the run's {time:.1?}"));
    }
}

/// Checks `--upgrade-from`, and makes its path absolute for the stored schedule.
fn resolve_upgrade(options: &mut Options, faults: &[Entry]) -> anyhow::Result<()> {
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
