//! The parameters of a Maelstrom test, and its schedule of faults.
//!
//! Parameters are `--set KEY=VALUE` assignments, which is how they reach `replay`, `shrink` and `nightly`.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::time::Duration;

use clap::builder::{EnumValueParser, PossibleValue, TypedValueParser};
use clap::{Arg, Args, Command, Parser, ValueEnum};
use ordeal_base::rng::{Stream, generator};
use ordeal_client::wire::NodeId;
use ordeal_lab::router::{Distribution, Latency, SERVICES};
use ordeal_lab::{Impairment, Shape};
use ordeal_output::failure::invalid;
use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};
use rand_pcg::Pcg64Mcg;

pub use super::settings::{MAELSTROM_CLIENTS_MAX as CLIENTS_MAX, MAELSTROM_NODES_MAX as NODES_MAX};
use super::{Entry, Fault, FaultKind, Options, Reach, Role, Settings, SettingsError, Victims};

/// The value of `--system` that selects Maelstrom nodes.
pub const SYSTEM: &str = "maelstrom";

/// The flags of `maelstrom test` that no setting of a run stands for.
#[derive(Debug, Clone, PartialEq, Args)]
pub struct Parameters {
    /// Names of the nodes [default: n1,n2,n3,n4,n5]
    #[arg(long, short, visible_alias = "node", value_name = "NAMES", value_delimiter = ',', value_parser = node_name)]
    pub nodes: Vec<String>,
    /// Requests per second over all clients; 0 sends none [default: 5]
    #[arg(long, value_name = "RATE", value_parser = rate)]
    pub rate: Option<f64>,
    /// Mean latency of messages that involve no client, in milliseconds
    #[arg(long, value_name = "MS", default_value = "0", value_parser = |text: &str| number(text, 0.0, 60_000.0))]
    latency: f64,
    /// Distribution of the latency
    #[arg(long, value_name = "NAME", value_enum, default_value_t)]
    latency_dist: Distribution,
    /// Faults to inject, separated by commas [default: none]
    #[arg(long, value_name = "FAULTS", value_parser = NemesisParser, value_delimiter = ',')]
    pub nemesis: Vec<Nemesis>,
    /// Mean time between the start of a fault and its end, and between faults, in seconds
    #[arg(long, value_name = "SECONDS", default_value = "10", value_parser = |text: &str| number(text, 0.05, 86_400.0))]
    nemesis_interval: f64,
    /// Neighbours that the broadcast workload suggests
    #[arg(long, value_name = "NAME", value_enum, default_value_t)]
    pub topology: Topology,
    /// Exit with code 15 unless this share of the operations succeeds: total, or 0 to 1, such as 0.9 or 9/10
    #[arg(long, value_name = "SHARE", value_parser = share)]
    pub availability: Option<f64>,
    /// Most reads and writes in a transaction
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub max_txn_length: u32,
    /// Writes after which a key of a transactional or kafka workload is replaced
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..))]
    pub max_writes_per_key: u32,
    /// Time without faults before the final reads, in seconds
    #[arg(long, value_name = "SECONDS", default_value = "10", value_parser = |text: &str| number(text, 0.0, 3_600.0))]
    recovery_time: f64,
    /// Fail on anomalies that Maelstrom does not look for, which are otherwise warnings
    #[arg(long)]
    pub strict: bool,
    /// Print what nodes write to stderr
    #[arg(long)]
    pub log_stderr: bool,
    /// Print messages when they are sent
    #[arg(long)]
    pub log_net_send: bool,
    /// Print messages when they are delivered
    #[arg(long)]
    pub log_net_recv: bool,
}

/// A value of `--nemesis`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Nemesis {
    /// Maelstrom's partitions
    Partition,
    /// A node cannot send, or cannot receive
    OneWay,
    /// Messages between nodes are lost
    Loss,
    /// Messages between nodes arrive twice
    Duplicate,
    /// Messages between nodes overtake each other
    Reorder,
    /// SIGSTOP and SIGCONT
    Pause,
    /// SIGKILL, then a restart with a new `init`
    Kill,
    /// The aimed episodes of `ordeal run`, made of the other faults named, or of all but kill
    Episodes,
}

/// A value of `--topology`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum Topology {
    #[default]
    Grid,
    Line,
    Total,
    #[value(alias = "tree2")]
    Tree,
    Tree3,
    Tree4,
}

/// Allows spaces around the commas of `--nemesis`, as Maelstrom does.
#[derive(Clone)]
struct NemesisParser;

impl TypedValueParser for NemesisParser {
    type Value = Nemesis;

    fn parse_ref(&self, command: &Command, arg: Option<&Arg>, value: &OsStr) -> Result<Nemesis, clap::Error> {
        EnumValueParser::new().parse_ref(command, arg, value.to_string_lossy().trim().as_ref())
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        Some(Box::new(Nemesis::value_variants().iter().filter_map(ValueEnum::to_possible_value)))
    }
}

#[derive(Parser)]
#[command(no_binary_name = true, disable_help_flag = true, args_override_self = true)]
struct Assignments {
    #[command(flatten)]
    parameters: Parameters,
}

impl Parameters {
    /// Returns the parameters of a test, or `None` if its nodes are not Maelstrom's.
    pub fn of(options: &Options) -> Option<Result<Parameters, SettingsError>> {
        (options.system.as_deref() == Some(SYSTEM)).then(|| Parameters::read(&options.set))
    }

    /// Parses the assignments of `--set`. Of several to one key, the last counts.
    pub fn read(set: &[String]) -> Result<Parameters, SettingsError> {
        let key = |assignment: &str| assignment.split('=').next().map(str::to_owned);
        let mut keys = BTreeSet::new();
        let last = set.iter().rev().filter(|assignment| keys.insert(key(assignment)));
        let flags =
            last.filter(|it| !it.ends_with("=false")).map(|it| format!("--{}", it.trim_end_matches("=true")));
        Assignments::try_parse_from(flags).map(|it| it.parameters).or_else(|error| {
            let error = error.to_string();
            let reason = error.lines().next().unwrap_or_default().trim_start_matches("error: ");
            invalid(
                format!("--set: {reason}"),
                "the keys are flags of `ordeal maelstrom test`, as in latency=100",
            )
        })
    }

    /// Returns the assignments for the values that differ from the defaults.
    pub fn assignments(&self) -> Vec<String> {
        let defaults = Assignments::parse_from([""; 0]).parameters.values();
        let changed = self.values().into_iter().filter(|value| !defaults.contains(value));
        changed.map(|(key, value)| format!("{key}={value}")).collect()
    }

    pub fn latency(&self) -> Latency {
        Latency { mean: Duration::from_secs_f64(self.latency / 1e3), distribution: self.latency_dist }
    }

    pub fn recovery_time(&self) -> Duration {
        Duration::from_secs_f64(self.recovery_time)
    }

    /// Returns the id and the name of each node. Without names they are `n0`, `n1` and so on. Unless all
    /// names have that form, the ids count from `n1`.
    pub fn nodes(&self, count: u32) -> Result<Vec<(NodeId, String)>, SettingsError> {
        let names = match self.nodes.as_slice() {
            [] => (0..count).map(|id| NodeId(id).to_string()).collect(),
            names => names.to_vec(),
        };
        if BTreeSet::from_iter(&names).len() != count as usize || names.len() != count as usize {
            return invalid(format!("{count} nodes need {count} different names"), "check the list of nodes");
        }
        let id = |name: &String| name.parse().ok().filter(|id: &NodeId| id.to_string() == *name);
        let ids: Option<Vec<NodeId>> = names.iter().map(id).collect();
        Ok(ids.unwrap_or_else(|| (1..=count).map(NodeId).collect()).into_iter().zip(names).collect())
    }

    /// Draws timed faults of the kinds in `settings`. Partitions, message faults and process faults each have
    /// a track, on which faults and quiet times alternate.
    pub fn draw(&self, settings: &Settings, nodes: &[NodeId]) -> Vec<Entry> {
        use Nemesis::{Duplicate, Kill, Loss, OneWay, Partition, Pause, Reorder};
        let (mut rng, mut faults) = (generator(settings.seed, Stream::Faults), Vec::new());
        for track in [&[Partition, OneWay][..], &[Loss, Duplicate, Reorder], &[Pause, Kill]] {
            let is_named = |kind: Option<FaultKind>| self.nemesis.iter().any(|it| it.kind() == kind);
            let mut track = track.to_vec();
            track.retain(|it| {
                let is_wanted = if is_named(it.kind()) { self.nemesis.contains(it) } else { *it != OneWay };
                is_wanted && it.kind().is_some_and(|kind| settings.faults.contains(&kind))
            });
            track.shuffle(&mut rng);
            // In a short run the interval shrinks, so that every fault occurs.
            let wanted_ms = u64::try_from(Duration::from_secs_f64(self.nemesis_interval).as_millis());
            let mean_ms = wanted_ms
                .unwrap_or(u64::MAX)
                .min(settings.time_ms / (3 * track.len() as u64).saturating_sub(1).max(1));
            let mut at_ms = rng.random_range(mean_ms / 4..=mean_ms);
            for nemesis in track.iter().cycle() {
                let [for_ms, quiet_ms] = [(); 2].map(|()| rng.random_range(mean_ms / 2..=mean_ms * 3 / 2));
                // Clients need time to reach the process that replaces a killed one.
                let end_ms = settings.time_ms - if *nemesis == Kill { mean_ms / 2 } else { 0 };
                let Some(left_ms @ 1..) = end_ms.checked_sub(at_ms) else { break };
                let fault = nemesis.draw(nodes, &mut rng);
                faults.push(Entry::timed(at_ms, for_ms.min(left_ms), fault));
                at_ms += for_ms + quiet_ms;
            }
        }
        faults.sort_by_key(|planned| planned.at_ms);
        faults
    }

    fn values(&self) -> [(&'static str, String); 15] {
        fn name(value: &impl ValueEnum) -> String {
            value.to_possible_value().map_or_else(String::new, |value| value.get_name().to_owned())
        }
        let optional = |value: Option<f64>| value.map_or_else(String::new, |value| value.to_string());
        [
            ("nodes", self.nodes.join(",")),
            ("rate", optional(self.rate)),
            ("latency", self.latency.to_string()),
            ("latency-dist", name(&self.latency_dist)),
            ("nemesis", Vec::from_iter(self.nemesis.iter().map(name)).join(",")),
            ("nemesis-interval", self.nemesis_interval.to_string()),
            ("topology", name(&self.topology)),
            ("availability", optional(self.availability)),
            ("max-txn-length", self.max_txn_length.to_string()),
            ("max-writes-per-key", self.max_writes_per_key.to_string()),
            ("recovery-time", self.recovery_time.to_string()),
            ("strict", self.strict.to_string()),
            ("log-stderr", self.log_stderr.to_string()),
            ("log-net-send", self.log_net_send.to_string()),
            ("log-net-recv", self.log_net_recv.to_string()),
        ]
    }
}

impl Nemesis {
    pub fn kind(self) -> Option<FaultKind> {
        match self {
            Nemesis::Partition | Nemesis::OneWay => Some(FaultKind::Partition),
            Nemesis::Loss | Nemesis::Duplicate | Nemesis::Reorder => Some(FaultKind::Packets),
            Nemesis::Pause => Some(FaultKind::Pause),
            Nemesis::Kill => Some(FaultKind::Kill),
            Nemesis::Episodes => None,
        }
    }

    fn draw(self, nodes: &[NodeId], rng: &mut Pcg64Mcg) -> Fault {
        let mut order = nodes.to_vec();
        order.shuffle(rng);
        let minority =
            Victims::Nodes(order[..rng.random_range(1..=Role::Minority.count(nodes.len()))].to_vec());
        let (none, per_mille) = (Impairment::default(), rng.random_range(100..=400));
        let mut partition = |shapes: &[Shape]| {
            let shapes = Vec::from_iter(shapes.iter().filter(|shape| shape.fits(nodes.len())));
            let shape = **shapes.choose(rng).expect("partitions are drawn for two nodes or more");
            Fault::partition(Victims::Nodes(order.clone()), shape)
        };
        let impairment = match self {
            Nemesis::Partition => {
                return partition(&[Shape::Isolate, Shape::Minority, Shape::Halves, Shape::Ring]);
            }
            Nemesis::OneWay => return partition(&[Shape::Mute, Shape::Deaf]),
            Nemesis::Pause => return Fault::pause(minority),
            Nemesis::Kill => return Fault::kill(minority),
            Nemesis::Loss => Impairment { loss_per_mille: per_mille, ..none },
            Nemesis::Duplicate => Impairment { duplicate_per_mille: per_mille, ..none },
            Nemesis::Reorder => Impairment { reorder_per_mille: per_mille, ..none },
            Nemesis::Episodes => unreachable!("episodes have no track"),
        };
        let victims = Victims::Role { role: Role::All, otherwise: Vec::new() };
        Fault::packets(Reach::Around, victims, impairment, rng.random_range(0..1 << 32))
    }
}

impl Topology {
    /// Returns the positions of a node's neighbours in a cluster of `count`, in Maelstrom's order.
    pub fn neighbours(self, node: usize, count: usize) -> Vec<usize> {
        let tree = |width: usize| {
            let parent = node.checked_sub(1).map(|it| it / width);
            Vec::from_iter(parent.into_iter().chain(node * width + 1..=node * width + width))
        };
        let mut neighbours = match self {
            Topology::Grid => {
                let side = (count - 1).isqrt() + 1;
                let (down, up) = (Some(node + side), node.checked_sub(side));
                let right = (node % side + 1 < side).then_some(node + 1);
                let left = (!node.is_multiple_of(side)).then(|| node - 1);
                [down, up, right, left].into_iter().flatten().collect()
            }
            Topology::Line => tree(1),
            Topology::Total => (0..count).collect(),
            Topology::Tree => tree(2),
            Topology::Tree3 => tree(3),
            Topology::Tree4 => tree(4),
        };
        neighbours.retain(|other| *other != node && *other < count);
        neighbours
    }
}

/// Parses a number within limits. As in Clojure, it may be a ratio such as `9/10`.
pub fn number(text: &str, low: f64, high: f64) -> Result<f64, String> {
    let number = match text.split_once('/') {
        Some((above, below)) => above
            .parse::<u32>()
            .ok()
            .zip(below.parse::<u32>().ok())
            .map(|(above, below)| f64::from(above) / f64::from(below)),
        None => text.parse().ok(),
    };
    let number = number.filter(|number| (low..=high).contains(number));
    number.ok_or_else(|| format!("expected a number from {low} to {high}"))
}

fn rate(text: &str) -> Result<f64, String> {
    let zero = number(text, 0.0, 0.0).map(f64::abs);
    zero.or_else(|_| number(text, 0.001, 100_000.0)).map_err(|error| error + ", or 0")
}

fn share(text: &str) -> Result<f64, String> {
    if text == "total" { Ok(1.0) } else { number(text, 0.0, 1.0).map_err(|error| error + ", or total") }
}

/// Parses the name of a node.
pub fn node_name(text: &str) -> Result<String, String> {
    let text = text.trim();
    let is_plain = (1..=32).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    let is_client = text.strip_prefix('c').is_some_and(|number| number.parse::<u64>().is_ok());
    match is_plain && !is_client && !SERVICES.contains(&text) {
        true => Ok(text.to_owned()),
        false => {
            Err("a name has 1 to 32 letters, digits, or -_. and is not that of a client or a service"
                .to_owned())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Schedule;

    fn parameters(assignments: &str) -> Result<Parameters, SettingsError> {
        Parameters::read(&Vec::from_iter(assignments.split_whitespace().map(Into::into)))
    }

    #[test]
    fn assignments_survive_printing() {
        let text = "nodes=a,b rate=0.5 latency-dist=uniform nemesis=one-way,kill availability=1 strict=true";
        assert_eq!(parameters(&format!("nodes=x {text}")).unwrap().assignments().join(" "), text);
        assert!(!parameters("strict=true strict=false").unwrap().strict);
        assert!(
            ["latency=-1", "rate=nan", "nodes=c1", "wings=2"].iter().all(|text| parameters(text).is_err())
        );
        assert_eq!(parameters("availability=9/10").unwrap().availability, Some(0.9));
        assert!(["1/0", "0/0", "3/2", "1/"].iter().all(|text| share(text).is_err()));
        assert!(parameters("nodes=a,a").unwrap().nodes(2).is_err());
    }

    #[test]
    fn every_named_fault_occurs_within_the_time_and_no_other() {
        let nodes = [0, 1, 2].map(NodeId);
        for seed in 0..200 {
            let kinds = vec![FaultKind::Kill, FaultKind::Pause, FaultKind::Partition, FaultKind::Packets];
            let settings = Settings { time_ms: 3_000, ..Options::default().settings_for(seed, kinds) };
            let faults =
                parameters("nemesis=one-way,loss,reorder,pause,kill").unwrap().draw(&settings, &nodes);
            let end_ms =
                |entry: &Entry| if entry.fault().unwrap().kind == FaultKind::Kill { 2_700 } else { 3_000 };
            assert!(faults.iter().all(|planned| planned.until_ms() <= end_ms(planned)));
            let text = Schedule { entries: faults, ..Schedule::default() }.to_string();
            assert!(["loss", "reorder", "pause", "kill"].iter().all(|word| text.contains(word)), "{text}");
            assert!(
                !text.contains("duplicate") && (text.contains("mute") || text.contains("deaf")),
                "{text}"
            );
        }
    }

    #[test]
    fn topologies() {
        for (topology, count, node, expected) in [
            (Topology::Grid, 5, 1, vec![4, 2, 0]),
            (Topology::Grid, 5, 3, vec![0, 4]),
            (Topology::Grid, 5, 2, vec![1]),
            (Topology::Grid, 4, 0, vec![2, 1]),
            (Topology::Grid, 1, 0, vec![]),
            (Topology::Line, 5, 2, vec![1, 3]),
            (Topology::Tree3, 6, 1, vec![0, 4, 5]),
            (Topology::Grid, 25, 12, vec![17, 7, 13, 11]),
            (Topology::Line, 5, 4, vec![3]),
            (Topology::Total, 3, 1, vec![0, 2]),
            (Topology::Tree, 7, 1, vec![0, 3, 4]),
            (Topology::Tree4, 7, 1, vec![0, 5, 6]),
        ] {
            assert_eq!(topology.neighbours(node, count), expected, "{topology:?}");
        }
    }
}
