//! The adapter of a system that a system file describes.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use ordeal_base::rng::{Stream, derive, generator};
use ordeal_client::wire::NodeId;
use ordeal_history::check::isolation::ConsistencyModel;
use ordeal_lab::NetChoice;
use ordeal_lab::clocks::Speed;
use ordeal_output::exit::Cause;
use ordeal_output::failure::Failure;
use ordeal_plan as plan;
use ordeal_plan::{FaultKind, FaultSelection, KindSet, Options, Settings, WorkloadName};
use ordeal_system::file::{InvalidFile, PRESETS, SetError, SystemSummary, jobs};
use ordeal_system::{Capabilities, ExternalSystem, System};
use ordeal_workload::registry;
use rand::seq::IndexedRandom;
use rand_pcg::Pcg64Mcg;

use super::adapter::machine_faults;
use super::{Adapter, Target, TestSpec, draw};
use crate::commands::CommandTransport;

/// The flags for which a system file can give defaults.
const DEFAULT_FLAGS: [&str; 12] = [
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
    "speed",
    "action-interval",
];

/// The smallest cluster in which two nodes can lag while the others serve, and its share of the drawn runs.
const LARGE_CLUSTER: u32 = 5;
const LARGE_CLUSTER_SHARE: f64 = 0.6;
/// Without elections, more nodes are only more copies.
const LARGE_CLUSTER_SHARE_WITHOUT_FAILOVER: f64 = 0.25;

const COMMANDS_AT_ONCE: u32 = 6;
const COMMANDS_PER_SECOND: u32 = 100;
/// Workers run jobs far more slowly than a queue accepts them, and a backlog lengthens the final wait.
const JOBS_PER_SECOND: u32 = 20;
const JOB_CLIENTS: u32 = 4;
/// A client that is late is restarted, and one that loads a whole application takes seconds to start.
const SUBMIT_TIMEOUT: Duration = Duration::from_secs(2);

/// A loaded system file. It serves one run.
pub struct FileAdapter {
    pub system: Arc<ExternalSystem>,
    pub summary: SystemSummary,
    /// The file's `[defaults]`.
    pub defaults: Options,
}

impl FileAdapter {
    /// Loads a preset or a file, and registers its workloads. Given a seed, it draws the parameters in `[vary]` that
    /// are not in `set`, and adds them to it. With `upgrade_from`, the nodes begin as that version.
    pub fn load(
        name: &str,
        set: &mut Vec<String>,
        (seed, speed): (Option<u64>, Option<Speed>),
        upgrade_from: Option<&Path>,
    ) -> Result<FileAdapter, Failure> {
        let mut system = ExternalSystem::load(name, set).map_err(Self::failure)?;
        if let Some(seed) = seed {
            // An error in the defaults is reported below.
            let speed = speed.or_else(|| read_defaults(&system, None).ok()?.speed).unwrap_or_default();
            let drawn = draw_parameters(&system, set, seed, speed);
            system.assign(name, &drawn).map_err(Self::failure)?;
            set.splice(..0, drawn);
        }
        upgrade_from.iter().try_for_each(|old| system.upgrade_from(name, set, old)).map_err(Self::failure)?;
        let defaults = registry::register_file(&system).and_then(|()| read_defaults(&system, None));
        let defaults = defaults.context(name.to_owned()).map_err(Failure::of(Cause::BadInput))?;
        Ok(FileAdapter { summary: system.summary(), system: Arc::new(system), defaults })
    }

    /// Chooses the exit code for an error that may come from loading a system file.
    pub fn failure(error: anyhow::Error) -> Failure {
        let cause = match (error.is::<SetError>(), error.is::<InvalidFile>()) {
            (true, _) => Cause::Usage,
            (_, true) => Cause::BadInput,
            _ => Cause::SetUp,
        };
        Failure { cause, error }
    }

    /// Selects a workload. If that is the one of commands or jobs, which are far heavier than requests, it adds their defaults.
    pub fn fill_command_defaults(&self, workload: &str, options: &mut Options) {
        self.system.select_workload(workload);
        if self.system.runs_commands() {
            options.clients.get_or_insert(COMMANDS_AT_ONCE);
            options.rate.get_or_insert(COMMANDS_PER_SECOND);
        } else if workload == jobs::WORKLOAD && self.system.definition().takes_jobs() {
            options.clients.get_or_insert(JOB_CLIENTS);
            options.rate.get_or_insert(JOBS_PER_SECOND);
            options.op_timeout.get_or_insert(SUBMIT_TIMEOUT);
        }
    }

    /// Checks that the file lists a workload.
    pub fn check_supports(&self, workload: &str) -> anyhow::Result<()> {
        let SystemSummary { name, workloads, .. } = &self.summary;
        ensure!(
            workloads.iter().any(|listed| listed == workload),
            "{name} does not support the workload {}\nhint: its workloads are {}",
            ordeal_base::text::printable(workload),
            workloads.join(", ")
        );
        Ok(())
    }

    /// Returns why the system does not get faults of a kind.
    fn refusal(&self, kind: FaultKind, wanted: FaultSelection, options: &Options) -> Option<String> {
        let declared: KindSet = self.summary.faults.iter().filter_map(|name| FaultKind::find(name)).collect();
        let is_opt_in = self.summary.opt_in_faults.iter().any(|name| name == kind.name());
        let is_declared = is_opt_in || declared.families().contains(&kind);
        let reason = match kind {
            _ if kind.is_of_groups() => "built-in store only",
            _ if is_opt_in && !wanted.names_family(kind) => "only if named in --faults",
            _ if kind.is_change() && !is_declared => "not in the system file's [admin] or `faults`",
            FaultKind::Members | FaultKind::Transfer
                if !options.runs_episodes() && !wanted.names_family(kind) =>
            {
                "only if named in --faults"
            }
            FaultKind::Damage if self.system.damaged_endings().is_empty() => {
                "the system file has no `data_files`"
            }
            // Few systems claim to survive corruption.
            FaultKind::Damage if !wanted.names_family(kind) => "only if named in --faults",
            FaultKind::Damage => return None,
            _ if !is_declared => "not in the system file's `faults`",
            FaultKind::Clocks if self.system.capabilities().roles.iter().any(|role| role.allows(kind)) => {
                return None;
            }
            FaultKind::Clocks => &self.system.programs().clock_obstacle(NodeId(1))?,
            _ => return None,
        };
        Some(reason.to_owned())
    }
}

impl Adapter for FileAdapter {
    fn open(&self, spec: &TestSpec) -> anyhow::Result<Target> {
        self.system.check_installed()?;
        if spec.adapter.deployment().is_none() {
            self.system.definition().check_network(spec.environment.net)?;
        }
        self.system.select_workload(spec.settings().workload.as_str());
        let mut target = Target::new(self.system.clone());
        if self.system.runs_commands() {
            target.transport = Box::new(CommandTransport::new(self.system.clone(), spec.settings().seed)?);
        }
        Ok(target)
    }

    fn fetch(&self) -> anyhow::Result<()> {
        self.system.load_images()
    }

    fn capabilities(&self, _settings: &Settings) -> Capabilities {
        self.system.capabilities()
    }

    fn draw_setup(&self, options: &mut Options, rng: &mut Pcg64Mcg) {
        let can_grow = self.summary.roles.is_empty()
            && self.summary.drawn_nodes_max != Some(1)
            && self.system.definition().check_size(LARGE_CLUSTER).is_ok();
        let share = if self.system.capabilities().fails_over {
            LARGE_CLUSTER_SHARE
        } else {
            LARGE_CLUSTER_SHARE_WITHOUT_FAILOVER
        };
        if draw::Rotation::ClusterSize.position(options.settings().seed) < share && can_grow {
            options.nodes.get_or_insert(LARGE_CLUSTER);
        }
        let usual = self.defaults.settings().workload.to_string();
        let others: Vec<&str> =
            self.summary.workloads.iter().map(String::as_str).filter(|name| *name != usual).collect();
        options.draw_workload(&others, rng);
    }

    fn complete(&self, mut options: Options) -> anyhow::Result<Options> {
        let SystemSummary { name: system, workloads, .. } = &self.summary;
        let mut defaults = read_defaults(&self.system, options.nodes)?;
        let promised = std::mem::take(&mut defaults.consistency_models);
        options.infer_workload();
        let mut options = options.over(defaults);
        let name = options.settings().workload.to_string();
        let entry = registry::select(&mut options, &self.system.capabilities())?;
        options.refuse_store_flags(false)?;
        self.fill_command_defaults(&name, &mut options);
        ensure!(
            !self.system.runs_commands() || options.consistency_models.is_empty(),
            "--consistency-models does not apply to commands, which make their own checks\nhint: leave it out"
        );
        ensure!(
            !workloads.is_empty() || options.test.is_some(),
            "{system} has no client\nhint: add [commands], or `client`, `workloads` and a port named `client`; in a compose file, to `x-ordeal`"
        );
        // A test in Rust brings its own workload.
        if entry.consistency_options().is_some() || options.test.is_none() {
            self.check_supports(&name)?;
        }
        let settings = options.settings();
        self.system.definition().check_size(settings.nodes)?;
        if settings.workload.is_of_maelstrom() {
            // Only Maelstrom's transport has the higher limits of these workloads.
            Settings { workload: WorkloadName::MIXED, ..settings }.check()?;
        }
        if options.consistency_models.is_empty() {
            options.consistency_models.extend(promised.into_iter().filter(|model| entry.takes(model)));
            ConsistencyModel::require_compatible(&options.consistency_models).map_err(anyhow::Error::msg)?;
        }
        // Availability is measured per shard, and another system's shards are unknown.
        options.shards = Some(1);
        // The stored schedule must work from any directory.
        if let Some(name) = &mut options.system
            && PRESETS.iter().all(|(preset, _)| preset != name)
        {
            *name = std::path::absolute(&name)?.display().to_string();
        }
        Ok(options)
    }

    fn allowed_faults(
        &self,
        settings: &Settings,
        net: NetChoice,
        wanted: FaultSelection,
        options: &Options,
    ) -> plan::FaultSupport {
        let mut allowed = machine_faults(settings, net);
        let refused = |kind| Some((kind, self.refusal(kind, wanted, options)?));
        allowed.refused.extend(FaultKind::families().filter_map(refused));
        allowed
    }

    fn captures_values(&self) -> bool {
        self.summary.captures_values
    }

    fn workloads(&self) -> Vec<String> {
        self.summary.workloads.clone()
    }

    fn nodes_min(&self) -> u32 {
        self.summary.min_nodes.unwrap_or(1)
    }
}

/// Draws the parameters in `[vary]` that are not `pinned`, as assignments for `--set`.
fn draw_parameters(system: &ExternalSystem, pinned: &[String], seed: u64, speed: Speed) -> Vec<String> {
    let mut rng = generator(derive(seed, Stream::Settings), Stream::Settings);
    let is_pinned =
        |name: &str| pinned.iter().any(|it| it.split_once('=').is_some_and(|(key, _)| key == name));
    let draw = |(name, values): (String, Vec<String>)| {
        // Pinning one parameter must not change the others.
        let value = values.choose(&mut rng)?;
        (!is_pinned(&name)).then(|| format!("{name}={value}"))
    };
    let SystemSummary { mut vary, vary_fast, .. } = system.summary();
    vary.extend(vary_fast.into_iter().filter(|_| speed.is_fast()));
    vary.into_iter().filter_map(draw).collect()
}

fn read_defaults(system: &ExternalSystem, nodes: Option<u32>) -> anyhow::Result<Options> {
    let hint = format!("hint: it takes these flags of `ordeal run`: {}", DEFAULT_FLAGS.join(", "));
    system.definition().defaults(nodes)?.into_iter().try_fold(
        Options::default(),
        |defaults, (flag, value)| {
            ensure!(DEFAULT_FLAGS.contains(&flag.as_str()), "[defaults]: unknown key {flag:?}\n{hint}");
            Ok(defaults
                .over(Options::read(&flag, &value).map_err(|error| anyhow!("[defaults]: {error}\n{hint}"))?))
        },
    )
}
