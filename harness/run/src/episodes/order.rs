//! Draws the episodes of an aimed plan.
//!
//! A plan is a series of shuffled rounds. A slow system gets through only the start of the first, so that start
//! measures the failover time, has the basic episodes, and then one for each fault kind. In a system with several roles,
//! it has one for each role and kind: a kill of each role, then each other kind once, then each a second time, and so on.
//!
//! A run with `--vary episodes` is one of many, which cover the kinds between them. Its rounds have each
//! episode once, with walks between them.

use std::ops::Range;
use std::time::Duration;

use ordeal_base::rng::{Stream, generator};
use ordeal_cluster::roles_of;
use ordeal_plan::{
    Entry, FaultKind, Item, KILL_POINT, KindSet, Options, PlannedEpisode, Sequence, Settings, Variation,
    is_standard,
};
use ordeal_system::{Capabilities, NodeRole};
use rand::RngExt;
use rand::seq::SliceRandom;
use rand_pcg::Pcg64Mcg;

use super::catalogue::{self, cell_kind, find, has, main_kind};
use super::context::Property::{MeasuresFailover, Redundant, StrikesCalls};
use super::context::names::{GROW, LONG_OUTAGE, WALK};
use super::scope::{Scope, action_episodes};

/// A plan has one episode for each such interval, which is more than can run.
const EPISODE_MS_MIN: u64 = 250;
/// The episode that measures the failover time if those that are meant for it cannot run.
const CRASH: &str = "crash-leader";
/// The episodes that find most in a new system: the loss of the leader, a partition, and a crash of all nodes. A walk then
/// takes many distinct steps in the time of a few episodes.
const BASICS: [&str; 5] = [CRASH, "crash-node", "partition", "restart-all", WALK];
/// A run with `--vary episodes` has a walk after this many other episodes. It takes about twice their time.
const EPISODES_PER_WALK: usize = 3;
const FIRST_ROLE_TIME: Duration = Duration::from_secs(30);
const FURTHER_ROLE_TIME: Duration = Duration::from_secs(10);

/// Everything that a plan of episodes depends on.
pub(crate) struct Planner<'a> {
    pub settings: &'a Settings,
    pub options: &'a Options,
    pub system: &'a Capabilities,
    /// The kinds that the run allows.
    pub kinds: KindSet,
    /// The kinds whose own episodes it must have, because they were named.
    pub requested: KindSet,
    /// Whether `kill-point` stands in for `crash-point`.
    pub has_kill_points: bool,
}

/// A round whose start is being put in order.
struct Opening<'r, 'a> {
    round: &'r mut [&'a str],
    /// The number of episodes that have their place.
    placed: usize,
}

/// Returns the default length of a run of episodes, if the system has several roles. Each needs faults of its own.
pub fn time_for_roles(capabilities: &Capabilities) -> Option<Duration> {
    let attacked = capabilities.roles.iter().filter(|role| !role.kinds().is_empty()).count();
    if attacked < 2 {
        return None;
    }
    Some(FIRST_ROLE_TIME + u32::try_from(attacked - 1).ok()? * FURTHER_ROLE_TIME)
}

/// Returns whether a majority outlasts the loss of one node: of all nodes if they are alike, or of a role that fails over.
pub(super) fn is_replicated(roles: &[NodeRole]) -> bool {
    roles.iter().any(|role| role.nodes.len() >= 3 && (role.fails_over || roles.len() == 1))
}

/// Returns whether a focused plan may have this episode at its start only to measure the failover time.
pub(super) fn is_measurement(name: &str) -> bool {
    has(name, MeasuresFailover) || name == CRASH
}

/// Returns whether `--first` accepts a name.
pub fn can_come_first(name: &str) -> bool {
    find(name).is_some() || FaultKind::find(name).is_some()
}

/// Returns the names of the episodes and kinds whose first turn a run must not skip.
pub(super) fn priorities(options: &Options, roles: usize) -> Vec<&str> {
    let mut names: Vec<&str> = options.first.iter().map(String::as_str).collect();
    if roles == 1 && !options.varies(Variation::Episodes) {
        names.extend(BASICS);
    }
    names
}

impl Planner<'_> {
    /// Draws the plan. The order of the draws is part of what a seed means.
    pub fn draw(&self) -> Vec<Entry> {
        let Planner { settings, options, system, kinds, .. } = *self;
        let mut rng = generator(settings.seed, Stream::Episodes);
        let roles = roles_of(system, &settings.node_ids());
        let scope = Scope { settings, kinds, roles: &roles };
        let first = self.first_names();
        // Without a failover to measure, the kills of the roles come first.
        let measures = system.fails_over || roles.len() == 1;

        // 1. A round has each episode as often as its weight says, or once with `--time auto`.
        let names = self.names(&scope);
        let mut round = Vec::new();
        for name in &names {
            // `validate` reports a name that is unknown.
            let weight = find(name).map_or(1, |episode| episode.weight().max(1));
            round.extend(std::iter::repeat_n(name.as_str(), weight));
        }
        let mut length = settings.time_ms / EPISODE_MS_MIN;
        if options.auto_time {
            round.dedup();
            length = Options::EPISODES_MIN as u64;
        }

        // 2. A focused plan measures the failover time, and has the user's choices once. So it has a kill of each role,
        // unless the system is replicated: those kills would be all that a slow one gets to.
        let mut plan = Vec::new();
        let is_focused = options.varies(Variation::Episodes) && !options.auto_time;
        if is_focused {
            let kills = column(&round, FaultKind::Kill, &scope);
            round.dedup();
            round.shuffle(&mut rng);
            let mut opening = Vec::new();
            for wanted in &first {
                if let Some(&name) = round.iter().find(|name| is_named(name, wanted)) {
                    opening.push(name);
                }
            }
            if roles.len() > 1 && !is_replicated(&roles) {
                opening.extend(kills);
            }
            // A walk measures with its first step.
            let opens_with_walk = opening.is_empty() && round.contains(&WALK);
            if measures
                && !opens_with_walk
                && let Some(name) = first_measurement(&round)
            {
                opening.insert(0, name);
            }
            // A slow system may get no further.
            if round.contains(&WALK) && !opening.contains(&WALK) {
                opening.push(WALK);
            }
            append(&mut plan, &opening, &mut rng);
            if options.nemesis.is_empty() {
                round.retain(|name| !has(name, Redundant));
            }
        }

        // 3. Shuffled rounds fill the plan. The one that opens it has the most important episodes at its start.
        while !round.is_empty() && (plan.len() as u64) < length {
            round.shuffle(&mut rng);
            if is_focused {
                append(&mut plan, &with_walks(&round), &mut rng);
                continue;
            }
            if plan.is_empty() {
                let one_of_each = open(&mut round, &first, measures, roles.len() == 1, &mut rng);
                if roles.len() > 1 {
                    append(&mut plan, &with_cells(&round, one_of_each, &scope), &mut rng);
                    continue;
                }
            }
            append(&mut plan, &round, &mut rng);
        }
        plan
    }

    /// Returns the episodes that `--nemesis` names, or else all that can run.
    fn names(&self, scope: &Scope<'_>) -> Vec<String> {
        if !self.options.nemesis.is_empty() {
            return self.options.nemesis.clone();
        }
        let defaults = if scope.roles[0].name.is_empty() && scope.roles[0].serves_clients {
            // On fewer nodes, the episodes that fit only take away the one that serves.
            catalogue::defaults(self.system.fails_over || self.settings.nodes < 3)
        } else {
            catalogue::defaults_with_roles()
        };
        let mut names = Vec::new();
        for episode in defaults {
            if !scope.candidates(episode.name, episode).is_empty() {
                names.push(episode.name.to_owned());
            }
        }
        names.extend(action_episodes(self.system));
        if self.system.creates_groups
            && let Some(episode) = find(GROW)
            && !scope.candidates(GROW, episode).is_empty()
        {
            names.push(GROW.to_owned());
        }
        if self.has_kill_points && self.kinds.contains(FaultKind::Kill) {
            names.push(KILL_POINT.to_owned());
        }
        for kind in self.requested.iter() {
            if !names.contains(&kind.to_string()) {
                names.push(kind.to_string());
            }
        }
        // `--first` may name an episode that a plan has only on request. Actions and kinds have been added above.
        for name in &self.options.first {
            if let Some(episode) = find(name)
                && episode.name() == name
                && FaultKind::find(name).is_none()
                && !names.contains(name)
                && !scope.candidates(name, episode).is_empty()
            {
                names.push(name.clone());
            }
        }
        names
    }

    /// Returns the names of `--first`, and then those of the requested kinds that have no early turn anyway.
    fn first_names(&self) -> Vec<&str> {
        let mut names: Vec<&str> = self.options.first.iter().map(String::as_str).collect();
        names.extend(self.requested.filter(|kind| !is_standard(kind)).names());
        names
    }
}

impl Opening<'_, '_> {
    /// Gives the first wanted episode the next place, unless it has one. Returns whether the round has such an episode.
    fn place(&mut self, is_wanted: impl Fn(&str) -> bool) -> bool {
        let Some(position) = self.round.iter().position(|name| is_wanted(name)) else { return false };
        if position >= self.placed {
            self.round[self.placed..=position].rotate_right(1);
            self.placed += 1;
        }
        true
    }

    fn place_named(&mut self, wanted: &str) {
        self.place(|name| name == wanted);
    }
}

/// Moves the episodes that must come early to the start of a shuffled round. Returns the range that has one for each kind.
fn open(
    round: &mut [&str],
    first: &[&str],
    measures: bool,
    has_one_role: bool,
    rng: &mut Pcg64Mcg,
) -> Range<usize> {
    let mut opening = Opening { round, placed: 0 };
    let mut families = FaultKind::families().collect::<Vec<_>>();
    families.shuffle(rng);

    // 1. The measurement of the failover time. A crash needs no timing, so it sometimes comes before that.
    if rng.random_ratio(1, 3) && measures {
        opening.place_named(CRASH);
    }
    if measures && !opening.place(|name| has(name, MeasuresFailover)) {
        opening.place_named(CRASH);
    }

    // 2. The user's choices, and the basic episodes. Several roles get an order of their own.
    for wanted in first {
        opening.place(|name| is_named(name, wanted));
    }
    if has_one_role {
        for name in BASICS {
            opening.place_named(name);
        }
    }

    // 3. One episode for each standard kind. For power losses, crash points find most.
    let start = opening.placed;
    for family in families {
        for kind in KindSet::all().iter() {
            if kind.family() != family || !is_standard(kind) {
                continue;
            }
            if kind == FaultKind::Power && opening.place(|name| has(name, StrikesCalls)) {
                continue;
            }
            opening.place(|name| find(name).and_then(cell_kind) == Some(kind));
        }
    }
    let end = opening.placed;

    // 4. In half of the plans, a long outage while there is still time for it.
    if rng.random() {
        opening.place_named(LONG_OUTAGE);
    }
    start..end
}

/// Replaces a range of a round, which has one episode for each kind, by one episode for each role and kind.
fn with_cells<'a>(round: &[&'a str], one_of_each: Range<usize>, scope: &Scope<'_>) -> Vec<&'a str> {
    // 1. Each role is killed.
    let mut cells = column(round, FaultKind::Kill, scope);

    // 2. Order the other kinds: graceful shutdowns, partitions, and the rest as in the round.
    let mut kinds = Vec::from_iter(FaultKind::Kill.graceful_form());
    kinds.push(FaultKind::Partition);
    for name in round {
        if let Some(kind) = find(name).and_then(cell_kind)
            && is_standard(kind)
            && kind != FaultKind::Kill
            && !kinds.contains(&kind)
        {
            kinds.push(kind);
        }
    }

    // 3. Each of them comes once, then each a second time, and so on.
    let columns: Vec<Vec<&str>> = kinds.iter().map(|&kind| column(round, kind, scope)).collect();
    for turn in 0..scope.roles.len() {
        for column in &columns {
            if let Some(name) = column.get(turn) {
                cells.push(name);
            }
        }
    }

    // 4. An episode that only the replaced range had keeps its turn.
    let mut names = [&round[..one_of_each.start], &cells].concat();
    for name in &round[one_of_each.clone()] {
        if !cells.contains(name) {
            names.push(name);
        }
    }
    names.extend(&round[one_of_each.end..]);
    names
}

/// Returns, for each role that can have a kind, the first episode of a round that injects it there.
fn column<'a>(round: &[&'a str], kind: FaultKind, scope: &Scope<'_>) -> Vec<&'a str> {
    let mut column = Vec::new();
    for role in 0..scope.roles.len() {
        for &name in round {
            if let Some(episode) = find(name)
                && name != KILL_POINT
                && cell_kind(episode) == Some(kind)
                && scope.candidates(name, episode).contains(&role)
            {
                column.push(name);
                break;
            }
        }
    }
    column
}

/// Spreads walks evenly over a round, if it has any.
fn with_walks<'a>(round: &[&'a str]) -> Vec<&'a str> {
    let others = Vec::from_iter(round.iter().copied().filter(|name| *name != WALK));
    if others.is_empty() || others.len() == round.len() {
        return round.to_vec();
    }
    others.chunks(EPISODES_PER_WALK).flat_map(|episodes| [episodes, &[WALK]].concat()).collect()
}

fn first_measurement<'a>(round: &[&'a str]) -> Option<&'a str> {
    let mut names = round.iter().copied();
    names.clone().find(|name| has(name, MeasuresFailover)).or_else(|| names.find(|name| *name == CRASH))
}

/// Returns whether `wanted` is the name of an episode, or that of its base kind. Any other kind's episode has its name.
pub(super) fn is_named(episode: &str, wanted: &str) -> bool {
    episode == wanted || find(episode).and_then(main_kind).is_some_and(|family| family.name() == wanted)
}

/// Adds a turn of each episode to a plan, with a seed of its own.
fn append(plan: &mut Vec<Entry>, names: &[&str], rng: &mut Pcg64Mcg) {
    for &name in names {
        let seed = rng.random_range(0..1_000_000);
        let episode = PlannedEpisode { name: name.to_owned(), sequence: Sequence::default(), seed };
        plan.push(Entry::untimed(Item::Episode(episode)));
    }
}

#[cfg(test)]
mod tests {
    use ordeal_client::wire::NodeId;
    use ordeal_plan::{Entry, Schedule};

    use super::*;

    fn draw(
        settings: &Settings,
        options: &Options,
        system: &Capabilities,
        has_kill_points: bool,
    ) -> Vec<Entry> {
        let kinds = KindSet::bases_of(&settings.faults).with_included();
        Planner { settings, options, system, kinds, requested: KindSet::default(), has_kill_points }.draw()
    }

    fn validate(faults: &[Entry], settings: &Settings, system: &Capabilities) -> anyhow::Result<()> {
        let kinds = KindSet::bases_of(&settings.faults).with_included();
        super::super::validate(faults, settings, kinds, system)
    }

    fn cell_kind(episode: &dyn super::super::Nemesis) -> Option<&'static str> {
        Some(super::cell_kind(episode)?.name())
    }

    #[test]
    fn every_fault_kind_alone_has_a_plan_that_survives_printing() {
        for kind in FaultKind::families() {
            let settings = Options::default().settings_for(1, vec![kind]);
            let script = Schedule {
                entries: draw(&settings, &Options::default(), &Capabilities::default(), true),
                ..Schedule::default()
            };
            assert!(!script.entries.is_empty(), "{kind}");
            validate(&script.entries, &settings, &Capabilities::default()).unwrap();
            assert_eq!(script.to_string().parse(), Ok(script));
        }
    }

    #[test]
    fn a_plan_opens_with_a_measurement_the_preferred_episodes_and_every_kind() {
        let (options, mut firsts) =
            (Options { first: vec!["swap-quorum".to_owned()], ..Options::default() }, Vec::new());
        for seed in 0..50 {
            let mut settings =
                Options::default().settings_for(seed, FaultKind::families().collect::<Vec<_>>());
            settings.seed = seed;
            let names = Vec::from_iter(
                draw(&settings, &options, &Capabilities::default(), false)
                    .into_iter()
                    .map(|entry| entry.episode().unwrap().name.clone()),
            );
            assert!(names[..2].iter().any(|name| has(name, MeasuresFailover)), "{names:?}");
            assert!(names[..3].contains(&options.first[0]), "{names:?}");
            for basic in [CRASH, "partition", "restart-all", WALK] {
                assert!(names[..6].iter().any(|name| name == basic), "{names:?}");
            }
            let opening = &names[..FaultKind::families().count() + 5];
            assert!(opening.iter().any(|name| cell_kind(find(name).unwrap()) == Some("stop")), "{names:?}");
            let kinds = Vec::from_iter(opening.iter().filter_map(|it| main_kind(find(it)?)));
            assert!(FaultKind::families().all(|kind| kinds.contains(&kind)), "{names:?}");
            firsts.push(names[0].clone());
        }
        assert_eq!(std::collections::BTreeSet::from_iter(firsts).len(), 3);
    }

    #[test]
    fn a_focused_plan_has_a_redundant_episode_only_on_request() {
        let has_one = |seed, options: &Options| {
            let settings = Options::default().settings_for(seed, FaultKind::families().collect::<Vec<_>>());
            let plan = draw(&settings, options, &Capabilities::default(), false);
            plan.iter().any(|entry| has(&entry.episode().unwrap().name, Redundant))
        };
        let focused = Options { vary: vec![Variation::All], ..Options::default() };
        let names = vec!["swap-quorum".to_owned()];
        for seed in 0..50 {
            assert!(!has_one(seed, &focused));
            assert!(has_one(seed, &Options { first: names.clone(), ..focused.clone() }));
            assert!(has_one(seed, &Options { nemesis: names.clone(), ..focused.clone() }));
        }
    }

    #[test]
    fn a_plan_for_roles_kills_each_and_then_has_every_kind_for_each() {
        let role = |(name, id): (&str, u32)| NodeRole {
            name: name.into(),
            nodes: vec![NodeId(id)],
            ..NodeRole::default()
        };
        let mut roles = Vec::from([("api", 1), ("db", 2), ("worker", 3)].map(role));
        roles[0].serves_clients = true;
        let capabilities = Capabilities { roles, fails_over: false, ..Capabilities::default() };
        let faults = vec![FaultKind::Kill, FaultKind::Pause, FaultKind::Partition, FaultKind::Packets];
        for seed in 0..20 {
            let settings = Settings { nodes: 3, ..Options::default().settings_for(seed, faults.clone()) };
            let kinds = |options: &Options| {
                let plan = draw(&settings, options, &capabilities, true);
                Vec::from_iter(plan.iter().map(|it| cell_kind(find(&it.episode().unwrap().name).unwrap())))
            };
            let all = kinds(&Options::default());
            let focused = kinds(&Options { vary: vec![Variation::All], ..Options::default() });
            assert_eq!([&all[..3], &focused[..3]], [[Some("kill"); 3]; 2]);
            for turn in all[3..15].chunks(4) {
                let turn = std::collections::BTreeSet::from_iter(turn.iter().flatten().copied());
                assert_eq!(turn, ["packets", "partition", "pause", "stop"].into());
            }
        }
    }

    #[test]
    fn a_focused_plan_for_a_role_that_fails_over_opens_with_a_walk() {
        let role = |name: &str, ids: &[u32]| NodeRole {
            name: name.into(),
            nodes: ids.iter().copied().map(NodeId).collect(),
            serves_clients: ids.len() > 1,
            fails_over: ids.len() > 1,
            ..NodeRole::default()
        };
        let roles = vec![role("db", &[1, 2, 3]), role("locks", &[4])];
        let capabilities = Capabilities { roles, ..Capabilities::default() };
        let options = Options { vary: vec![Variation::All], ..Options::default() };
        for seed in 0..20 {
            let faults = vec![FaultKind::Kill, FaultKind::Partition];
            let settings = Settings { nodes: 4, ..Options::default().settings_for(seed, faults) };
            assert_eq!(draw(&settings, &options, &capabilities, false)[0].episode().unwrap().name, WALK);
        }
    }

    #[test]
    fn a_focused_plan_measures_once_and_then_has_each_episode_once_between_walks() {
        let options =
            Options { vary: vec![Variation::All], first: vec!["figure-8".to_owned()], ..Options::default() };
        for seed in 0..20 {
            let settings = Options::default().settings_for(seed, FaultKind::families().collect::<Vec<_>>());
            let plan = draw(&settings, &options, &Capabilities::default(), false);
            let names = Vec::from_iter(plan.iter().map(|planned| planned.episode().unwrap().name.clone()));
            assert!(has(&names[0], MeasuresFailover) && names[1] == "figure-8", "{names:?}");
            assert!(names[2..30].iter().step_by(4).all(|name| name == WALK), "{names:?}");
            assert_eq!(std::collections::BTreeSet::from_iter(&names[2..30]).len(), 22, "{names:?}");
        }
    }

    #[test]
    fn impossible_schedules_are_refused() {
        for (text, expected) in [
            ("episode figure-9", "unknown episode"),
            ("episode action-compact", "unknown episode"),
            ("episode figure-8", "packets"),
            ("episode crash-leader on ack: kill it", "cannot be followed"),
            ("episode compose during figure-8", "steady, restart"),
            ("episode interrupt during transfer", "catch-up, snapshot"),
            ("episode compose on ack: pause it", "cannot inject `pause`"),
            ("episode walk steps pause n1", "no fault for the step"),
            ("episode restart-all steps kill n1", "only walk"),
            ("episode restart-all\n1 kill n1 for 1", "kill n1"),
        ] {
            let faults = text.parse::<Schedule>().unwrap().entries;
            let error = validate(
                &faults,
                &Options::default().settings_for(1, vec![FaultKind::Kill]),
                &Capabilities::default(),
            )
            .unwrap_err();
            assert!(error.to_string().contains(expected), "{error}");
        }
    }
}
