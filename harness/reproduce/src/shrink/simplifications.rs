//! The changes that make a failing schedule quicker and more ordinary, so that the conditions that remain point at the cause.

use std::collections::BTreeMap;
use std::time::Duration;

use ordeal_base::units::millis;
use ordeal_client::wire::NodeId;
use ordeal_output::secrets;
use ordeal_plan::{
    CLIENTS_PER_KEY_MAX, Conditions, Item, Mix, Schedule, TIME_MS_MIN, Variation, Verb, WalkStep,
    has_episodes,
};

use super::course::walk_of;
use super::layout::{awaits_event, close_gaps};

/// The smallest cluster that outlasts the loss of a node.
const SMALL_CLUSTER: u32 = 3;
/// The shortest timed fault, and the quiet time between two. A shorter fault would end before it is verified.
const FAULT_MS_MIN: u64 = 250;
const GAP_MS: u64 = 500;

/// The system file's own value of each parameter that runs draw.
pub type UsualParameters = BTreeMap<String, String>;

/// One change. Any of them can be applied together.
pub(super) struct Simplification {
    pub(super) name: String,
    pub(super) apply: Box<dyn Fn(&mut Schedule)>,
}

/// Returns the changes for the candidates of a schedule. Those that a failure is likeliest to survive come first.
pub(super) fn of(original: &Schedule, usual: &UsualParameters) -> Vec<Simplification> {
    let options = &original.options;
    let mut all = Vec::new();
    let mut add = |name: &str, apply: Box<dyn Fn(&mut Schedule)>| {
        all.push(Simplification { name: name.to_owned(), apply });
    };
    add("no audit", Box::new(|schedule| schedule.options.audit = None));
    add("walks without conditions", Box::new(drop_conditions));
    for (part, reset) in Mix::PARTS {
        let apply = move |schedule: &mut Schedule| schedule.options.mix = schedule.options.mix.map(reset);
        add(&format!("the usual {part}"), Box::new(apply));
    }
    if options.varies(Variation::Rate) {
        add("the default rate", Box::new(drop_rate));
    }
    if options.varies(Variation::Setup) {
        add(&format!("{SMALL_CLUSTER} nodes"), Box::new(use_small_cluster));
    }
    for (position, action) in options.action.iter().enumerate() {
        let apply =
            move |schedule: &mut Schedule| schedule.options.action[position].interval = Duration::ZERO;
        add(&format!("no action {} in the background", action.name), Box::new(apply));
    }
    if options.action_interval.is_some_and(|interval| !interval.is_zero()) {
        add("no actions in the background", Box::new(|schedule| schedule.options.action_interval = None));
    }
    for (position, assignment) in options.set.iter().enumerate() {
        if let Some((name, _)) = assignment.split_once('=')
            && let Some(value) = usual.get(name)
        {
            let assignment = format!("{name}={value}");
            let name = secrets::mask_assignment(&assignment);
            add(&name, Box::new(move |schedule| schedule.options.set[position].clone_from(&assignment)));
        }
    }
    add("steps without strikes", Box::new(drop_strikes));
    add("no filling of the log", Box::new(|schedule| each_step(schedule, |step| step.fill = None)));
    if !has_episodes(&original.entries) {
        add("one group", Box::new(use_one_group));
        add("fewer clients", Box::new(halve_clients));
    }
    add("shorter waits", Box::new(halve_waits));
    all
}

fn drop_conditions(schedule: &mut Schedule) {
    for entry in &mut schedule.entries {
        if let Item::Episode(episode) = &mut entry.item
            && !episode.sequence.walk.is_empty()
        {
            let role = episode.sequence.conditions.role.take();
            episode.sequence.conditions = Conditions { role, ..Conditions::default() };
        }
    }
}

/// The shares of a mix that makes the data grow were drawn to fit the rate.
fn drop_rate(schedule: &mut Schedule) {
    if !schedule.options.mix.is_some_and(Mix::grows_data) {
        schedule.options.rate = None;
    }
}

/// In a walk that follows the leader, a name stands only for a part, so the lowest will do.
fn use_small_cluster(schedule: &mut Schedule) {
    let mut named = Vec::new();
    for entry in &schedule.entries {
        named.extend(walk_of(entry).iter().map(|step| step.node));
        named.extend(entry.faults().iter().flat_map(|fault| fault.mentioned_nodes()));
    }
    named.sort_unstable();
    named.dedup();
    let mut walks = schedule.entries.iter().map(walk_of);
    let has_parts = walks.all(|walk| walk.iter().any(|step| step.is_leader || step.is_follower));
    let fits = named.iter().all(|node| node.0 <= SMALL_CLUSTER)
        || (has_parts && named.len() <= SMALL_CLUSTER as usize);
    if schedule.options.nodes <= Some(SMALL_CLUSTER) || !fits {
        return;
    }
    schedule.options.nodes = Some(SMALL_CLUSTER);
    schedule.options.replicas = schedule.options.replicas.filter(|replicas| *replicas < SMALL_CLUSTER);
    if has_parts {
        let renamed = BTreeMap::from_iter(named.into_iter().zip((1..).map(NodeId)));
        each_step(schedule, |step| step.node = renamed[&step.node]);
    }
}

/// A step that is a fault without its strike has two.
fn drop_strikes(schedule: &mut Schedule) {
    each_step(schedule, |step| {
        if !matches!(step.verb, Verb::Return | Verb::Watch) {
            step.strike = None;
            step.hold_ms = 0;
        }
    });
}

fn use_one_group(schedule: &mut Schedule) {
    let needs_groups =
        schedule.entries.iter().flat_map(|entry| entry.faults()).any(|fault| fault.kind.is_of_groups());
    if schedule.options.groups > Some(1) && !needs_groups {
        schedule.options.groups = Some(1);
        schedule.options.replicas = None;
    }
}

fn halve_clients(schedule: &mut Schedule) {
    let options = &mut schedule.options;
    if let Some((clients, keys)) = options.clients.zip(options.keys) {
        let clients = clients.div_ceil(2).max(options.nodes.unwrap_or(1)).min(clients);
        options.clients = Some(clients);
        options.keys = Some(keys.div_ceil(2).max(clients.div_ceil(CLIENTS_PER_KEY_MAX)));
    }
}

fn halve_waits(schedule: &mut Schedule) {
    let end_before_ms = schedule.entries.iter().map(|entry| entry.until_ms()).max().unwrap_or(0);
    if has_episodes(&schedule.entries) {
        each_step(schedule, |step| step.wait_percent /= 2);
        let mut at_ms = 0;
        for entry in &mut schedule.entries {
            entry.at_ms = at_ms;
            // An episode without steps decides its own duration.
            if !walk_of(entry).is_empty() {
                entry.for_ms = entry.for_ms.div_ceil(2);
            }
            at_ms = entry.until_ms();
        }
    } else if !schedule.entries.iter().any(awaits_event) {
        for entry in &mut schedule.entries {
            entry.at_ms /= 2;
            entry.for_ms = (entry.for_ms / 2).max(FAULT_MS_MIN.min(entry.for_ms));
        }
        close_gaps(&mut schedule.entries, GAP_MS);
    }
    let end_ms = schedule.entries.iter().map(|entry| entry.until_ms()).max().unwrap_or(0);
    let time_ms = (schedule.options.time.map_or(0, millis) + end_ms).saturating_sub(end_before_ms);
    schedule.options.time = Some(Duration::from_millis(time_ms.max(TIME_MS_MIN)));
}

fn each_step(schedule: &mut Schedule, change: impl Fn(&mut WalkStep)) {
    for entry in &mut schedule.entries {
        if let Item::Episode(episode) = &mut entry.item {
            for step in &mut episode.sequence.walk {
                change(step);
            }
        }
    }
}
