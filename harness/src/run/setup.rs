//! Resolves the options of a run into the system under test, its defaults and its capabilities.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use ordeal_history::check::Consistency;
use ordeal_history::check::isolation::ConsistencyModel;
use rand::seq::IndexedRandom;

use super::RunConfig;
use crate::lab::NetChoice;
use crate::lab::router::RouterConfig;
use crate::node_id::NodeId;
use crate::plan::maelstrom::Parameters;
use crate::plan::{
    CLIENTS_MAX, CLIENTS_PER_KEY_MAX, Capabilities, FaultKind, FaultSet, Options, Overrides, PlannedFault,
    ReadLevel, Settings, Strategy, WorkloadKind, has_episodes,
};
use crate::rng::{Stream, derive};
use crate::system::external::PRESETS;
use crate::system::ordeal::certificates::Certificates;
use crate::system::{self, ExternalSystem, MaelstromSystem, OrdealOptions, OrdealSystem, System};
use crate::workload::registry::{self, ConsistencyOptions, Entry};

/// The flags for which a system file can give defaults.
const DEFAULT_FLAGS: [&str; 10] = [
    "nodes",
    "clients",
    "keys",
    "rate",
    "time",
    "op-timeout",
    "workload",
    "consistency-models",
    "strategy",
    "failover",
];

/// Returns the system under test.
pub(crate) fn system(config: &RunConfig, options: &Options) -> anyhow::Result<Arc<dyn System>> {
    if options.is_maelstrom() {
        let system = maelstrom_system(config, &Parameters::of(options)?)?;
        return Ok(Arc::new(system.failing_over(needs_leader(&config.settings, options))));
    }
    if let Some(name) = &options.system {
        let system = ExternalSystem::load(name, &options.set)?;
        registry::register_file(&system)?;
        system.check_installed()?;
        system.check_network(config.net)?;
        return Ok(Arc::new(system));
    }
    let settings = &config.settings;
    let mut system = OrdealSystem::new(OrdealOptions {
        exe: config.node_bin.clone(),
        cluster: ordeal_client::wire::ClusterId(derive(settings.seed, Stream::Cluster)),
        node_args: config.node_args.clone(),
        groups: settings.groups,
        replicas: settings.replicas,
        shards: settings.shards,
    });
    if options.tls == Some(true) {
        let nodes = Vec::from_iter(settings.node_ids().into_iter().chain(settings.spare()));
        system = system.with_tls(Certificates::temporary(&nodes)?)?;
    }
    Ok(Arc::new(system.upgrading(options.upgrade_from.as_deref(), settings.node_ids())))
}

/// Returns the ids of the nodes, without the spare.
pub(crate) fn nodes(settings: &Settings, options: &Options) -> anyhow::Result<Vec<NodeId>> {
    if !options.is_maelstrom() {
        return Ok(settings.node_ids());
    }
    Ok(Parameters::of(options)?.nodes(settings.nodes)?.into_iter().map(|(id, _)| id).collect())
}

fn maelstrom_system(config: &RunConfig, parameters: &Parameters) -> anyhow::Result<MaelstromSystem> {
    let nodes = parameters.nodes(config.settings.nodes)?;
    let names = Vec::from_iter(nodes.iter().map(|(_, name)| name.as_str()));
    let topology = crate::workload::maelstrom::topology(config.settings.workload, parameters, &names);
    let router = RouterConfig {
        nodes,
        latency: parameters.latency(),
        seed: config.settings.seed,
        log_sent: parameters.log_net_send,
        log_received: parameters.log_net_recv,
        log_stderr: parameters.log_stderr,
    };
    let system = MaelstromSystem::new(
        config.node_bin.clone(),
        config.node_args.clone(),
        topology,
        parameters.recovery_time(),
        router,
    )?;
    Ok(system)
}

/// Whether the workload may be served by a leader. Of Maelstrom's, only one needs that.
pub(crate) fn needs_leader(settings: &Settings, options: &Options) -> bool {
    !options.is_maelstrom() || settings.workload == WorkloadKind::LinKv
}

/// Fills in Maelstrom's defaults, and refuses flags that do not apply to its nodes.
pub(crate) fn apply_maelstrom(
    mut overrides: Overrides,
    mut options: Options,
) -> anyhow::Result<(Overrides, Options)> {
    let parameters = Parameters::of(&options)?;
    overrides.node_bin.as_ref().context("--system maelstrom needs a node\nhint: name it with --node-bin")?;
    let workload = *overrides.workload.get_or_insert(WorkloadKind::LinKv);
    let name = options.workload.clone().unwrap_or_else(|| workload.to_string());
    ensure!(
        registry::of_maelstrom().iter().any(|builtin| builtin.name == name),
        "Maelstrom nodes do not support the workload {name}\nhint: see `ordeal maelstrom test --help`"
    );
    check_consistency_models(&registry::find(&name, &system::Capabilities::default())?, &mut options)?;
    refuse_store_flags(&Overrides { node_bin: None, node_args: Vec::new(), ..overrides.clone() }, &options)?;
    let named = u32::try_from(parameters.nodes.len()).ok().filter(|count| *count > 0);
    let nodes = *overrides.nodes.get_or_insert(named.unwrap_or(5));
    let mut timeout = Duration::from_secs(5);
    if workload == WorkloadKind::LinKv {
        timeout = (10 * parameters.latency().mean).clamp(Duration::from_secs(1), Duration::from_secs(60));
    }
    let defaults = Overrides {
        clients: Some(nodes),
        time: Some(Duration::from_secs(60)),
        rate: Some(5),
        keys: Some(10),
        shards: Some(1),
        op_timeout: Some(timeout),
        ..Overrides::default()
    };
    options.strategy.get_or_insert(Strategy::Uniform);
    Ok((overrides.or(defaults), options))
}

/// Returns the faults that Maelstrom nodes allow. Those that Maelstrom does not have must be named.
pub(crate) fn maelstrom_capabilities(settings: &Settings, wanted: &FaultSet) -> Capabilities {
    let refused = FaultKind::ALL.into_iter().filter_map(|kind| match kind {
        FaultKind::Partition => None,
        FaultKind::Kill | FaultKind::Pause | FaultKind::Packets => {
            (!wanted.names(kind)).then(|| (kind, "only if named in --faults".to_owned()))
        }
        _ => Some((kind, "Maelstrom nodes take only kill, pause, partition and packets".to_owned())),
    });
    Capabilities { refused: refused.collect(), ..Capabilities::of(settings.nodes, 1) }
}

fn refuse_store_flags(overrides: &Overrides, options: &Options) -> anyhow::Result<()> {
    let settings = overrides.settings(0, Vec::new());
    let store_flags = [
        ("--groups", settings.groups != 1),
        ("--replicas", settings.replicas.is_some()),
        ("--shards", settings.shards != 1 && overrides.shards.is_some()),
        ("--read-level", settings.read_level != ReadLevel::Linearizable),
        ("--node-bin", overrides.node_bin.is_some()),
        ("--node-arg", !overrides.node_args.is_empty()),
        ("--tls", options.tls == Some(true)),
    ];
    if let Some((flag, _)) = store_flags.iter().find(|(_, is_used)| *is_used) {
        bail!("{flag} applies only to the built-in store\nhint: use --set; see `ordeal system list`");
    }
    Ok(())
}

/// Checks `--upgrade-from`, and makes its path absolute for the stored schedule.
pub(crate) fn resolve_upgrade(options: &mut Options, faults: &[PlannedFault]) -> anyhow::Result<()> {
    let Some(old) = &options.upgrade_from else { return Ok(()) };
    ensure!(
        options.system.is_none(),
        "--upgrade-from applies only to the built-in store\nhint: leave out --system"
    );
    ensure!(
        options.is_aimed() && !options.has_uniform_nemesis() && (faults.is_empty() || has_episodes(faults)),
        "--upgrade-from replaces nodes between episodes\nhint: use --strategy aimed, and no timed faults"
    );
    ensure!(old.is_file(), "--upgrade-from {}: not a file\nhint: name an older `ordeal`", old.display());
    options.upgrade_from = Some(old.canonicalize()?);
    Ok(())
}

/// Whether the system gets no power losses, and so no `crash-point`, although the machine can watch its files.
pub(crate) fn needs_kill_points(system: &ExternalSystem, net: NetChoice) -> bool {
    !system.summary().faults.contains(&FaultKind::Power.to_string())
        && !super::capabilities(1, 1, net).refused.contains_key(&FaultKind::Power)
}

/// Returns the faults that this machine and the system allow.
pub(crate) fn capabilities(
    settings: &Settings,
    net: NetChoice,
    external: Option<&ExternalSystem>,
    wanted: &FaultSet,
    options: &Options,
) -> Capabilities {
    let mut capabilities = Capabilities {
        replicas: settings.replicas,
        ..super::capabilities(settings.nodes, settings.groups, net)
    };
    let Some(system) = external else { return capabilities };
    let (supported, has_episodes) =
        (system.summary().faults, options.is_aimed() && !options.has_uniform_nemesis());
    for kind in FaultKind::ALL {
        let reason = match kind {
            _ if kind.is_of_groups() => "built-in store only".to_owned(),
            _ if kind.is_change() && !supported.contains(&kind.to_string()) => {
                "not in the system file's [admin] or `faults`".to_owned()
            }
            FaultKind::Members if !has_episodes => {
                "only the episode `reconfigure` changes these members".to_owned()
            }
            FaultKind::Transfer if !has_episodes && !wanted.names(kind) => {
                "only if named in --faults".to_owned()
            }
            FaultKind::Damage if system.data_files().is_empty() => {
                "the system file has no `data_files`".to_owned()
            }
            // Few systems claim to survive corruption.
            FaultKind::Damage if !wanted.names(kind) => "only if named in --faults".to_owned(),
            FaultKind::Damage => continue,
            _ if !supported.contains(&kind.to_string()) => "not in the system file's `faults`".to_owned(),
            FaultKind::Clocks => match system.wrapper_script() {
                Some(script) => format!("{} is a wrapper script", script.display()),
                None => continue,
            },
            _ => continue,
        };
        capabilities.refused.insert(kind, reason);
    }
    capabilities
}

/// Draws the parameters in a system file's `[vary]` that are not `pinned`, as assignments for `--set`.
pub(crate) fn draw_parameters(system: &ExternalSystem, pinned: &[String], seed: u64) -> Vec<String> {
    let mut rng = crate::rng::generator(derive(seed, Stream::Settings), Stream::Settings);
    let is_pinned =
        |name: &str| pinned.iter().any(|it| it.split_once('=').is_some_and(|(key, _)| key == name));
    let draw = |(name, values): (String, Vec<String>)| {
        // Pinning one parameter must not change the others.
        let value = values.choose(&mut rng)?;
        (!is_pinned(&name)).then(|| format!("{name}={value}"))
    };
    system.summary().vary.into_iter().filter_map(draw).collect()
}

/// Parses the `[defaults]` of a system file.
pub(crate) fn file_defaults(system: &ExternalSystem) -> anyhow::Result<(Overrides, Options)> {
    let hint = format!("hint: it takes these flags of `ordeal run`: {}", DEFAULT_FLAGS.join(", "));
    let mut defaults = (Overrides::default(), Options::default());
    for (flag, value) in system.defaults()? {
        ensure!(DEFAULT_FLAGS.contains(&flag.as_str()), "[defaults]: unknown key {flag:?}\n{hint}");
        let (overrides, options) =
            Options::read_either(&flag, &value).map_err(|error| anyhow!("[defaults]: {error}\n{hint}"))?;
        defaults = (defaults.0.or(overrides), defaults.1.or(options));
    }
    Ok(defaults)
}

/// Fills in a system file's defaults, and refuses flags that do not apply to the system.
pub(crate) fn apply_file(
    external: Option<&ExternalSystem>,
    mut overrides: Overrides,
    options: Options,
) -> anyhow::Result<(Overrides, Options)> {
    let mut defaults = external.map(file_defaults).transpose()?.unwrap_or_default();
    let default_models = std::mem::take(&mut defaults.1.consistency_models);
    let is_isolation = |model: &ConsistencyModel| model.consistency().is_none();
    if overrides.workload.is_none()
        && options.workload.is_none()
        && options.consistency_models.iter().any(is_isolation)
    {
        overrides.workload = Some(WorkloadKind::ListAppend);
    }
    let (mut overrides, mut options) = layer((overrides, options), defaults);
    let name = options.workload_name(&overrides.settings(0, Vec::new()));
    let entry = registry::find(&name, &external.map(System::capabilities).unwrap_or_default())?;
    check_consistency_models(&entry, &mut options)?;
    let Some(system) = external else {
        ensure!(options.set.is_empty(), "--set needs --system\nhint: the built-in store takes --node-arg");
        ensure!(
            registry::of_maelstrom().iter().all(|builtin| builtin.name != name),
            "the workload {name} is for Maelstrom nodes\nhint: use `ordeal maelstrom test`, or a system file that lists it"
        );
        if options.consistency_models.is_empty()
            && entry.consistency_options() == Some(ConsistencyOptions::Objects)
            && !entry.is_key_value()
        {
            options.consistency_models.push(Consistency::Linearizable.into());
        }
        return Ok((overrides, options));
    };
    let summary = system.summary();
    refuse_store_flags(&overrides, &options)?;
    ensure!(
        summary.workloads.contains(&name)
            || (entry.consistency_options().is_none() && options.test.is_some()),
        "{} does not support the workload {name}\nhint: its workloads are {}",
        summary.name,
        summary.workloads.join(", ")
    );
    let settings = overrides.settings(0, Vec::new());
    system.check_size(settings.nodes)?;
    if settings.workload.is_maelstrom() {
        // Only Maelstrom's transport has the higher limits of these workloads.
        Settings { workload: WorkloadKind::PLACEHOLDER, ..settings }.check()?;
    }
    if options.consistency_models.is_empty() {
        options.consistency_models.extend(default_models.into_iter().filter(|model| entry.takes(model)));
    }
    // Availability is measured per shard, and another system's shards are unknown.
    overrides.shards = Some(1);
    // The stored schedule must work from any directory.
    if let Some(name) = &mut options.system
        && PRESETS.iter().all(|(preset, _)| preset != name)
    {
        *name = std::path::absolute(&name)?.display().to_string();
    }
    Ok((overrides, options))
}

/// Fills absent values from the settings below. The workload and the time are each one setting, in either form.
pub(crate) fn layer(above: (Overrides, Options), mut below: (Overrides, Options)) -> (Overrides, Options) {
    if above.0.workload.is_some() || above.1.workload.is_some() {
        (below.0.workload, below.1.workload) = (None, None);
    }
    if above.0.time.is_some() || above.1.auto_time {
        (below.0.time, below.1.auto_time) = (None, false);
    }
    let (mut overrides, options) = (above.0.or(below.0), above.1.or(below.1));
    if options.workload.is_some() {
        overrides.workload = Some(WorkloadKind::PLACEHOLDER);
    }
    (overrides, options)
}

/// Refuses consistency models that a workload cannot be checked against.
fn check_consistency_models(entry: &Entry, options: &mut Options) -> anyhow::Result<()> {
    for model in &options.consistency_models {
        let hint = match (entry.consistency_options(), model.consistency()) {
            (
                Some(ConsistencyOptions::Fixed),
                None | Some(Consistency::Acknowledged | Consistency::Durable | Consistency::Sequential),
            ) => "leave it out, or use --workload list-append or mixed",
            (Some(ConsistencyOptions::Objects), None) => {
                "use linearizable, sequential, durable or acknowledged, or --workload list-append"
            }
            (Some(ConsistencyOptions::Isolation), Some(Consistency::Acknowledged | Consistency::Durable)) => {
                "use an isolation level, such as read-committed"
            }
            _ => continue,
        };
        bail!(
            "--consistency-models {model} does not apply to the workload {}\nhint: {hint}",
            entry.workload().name()
        );
    }
    if entry.consistency_options() == Some(ConsistencyOptions::Fixed) {
        options.consistency_models.clear();
    }
    Ok(())
}

/// Fills in the aimed strategy's defaults, some of which vary with the seed.
pub(crate) fn aimed_defaults(mut overrides: Overrides, options: &Options, seed: u64) -> Overrides {
    // Three nodes reach a bare quorum soonest, but some counting errors need five.
    let is_large = overrides.replicas.is_some() || derive(seed, Stream::Settings).is_multiple_of(4);
    let nodes = *overrides.nodes.get_or_insert(if is_large { 5 } else { 3 });
    let clients_max = overrides
        .keys
        .map_or(CLIENTS_MAX, |keys| keys.saturating_mul(CLIENTS_PER_KEY_MAX).clamp(1, CLIENTS_MAX));
    // Per node: four pinned writers, four pinned readers and four clients that follow the leader.
    let clients = *overrides.clients.get_or_insert(nodes.saturating_mul(12).min(clients_max));
    overrides.keys.get_or_insert(clients.div_ceil(CLIENTS_PER_KEY_MAX).max(4));
    overrides.workload.get_or_insert(WorkloadKind::Mixed);
    overrides.op_timeout.get_or_insert(Duration::from_millis(500));
    if options.system.is_some() {
        return overrides;
    }
    // On a small machine more load would blur the timing of episodes.
    overrides.rate.get_or_insert(600);
    let mut rng = crate::rng::generator(seed, Stream::Settings);
    let oldest = options.upgrade_from.as_deref().or(overrides.node_bin.as_deref());
    let varied = crate::system::ordeal::tuning::draw(&mut rng, oldest, &overrides.node_args);
    overrides.node_args.splice(..0, varied);
    overrides
}
