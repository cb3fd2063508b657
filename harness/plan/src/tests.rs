//! Tests of plan generation and of the schedule syntax.

use ordeal_lab::Shape;
use ordeal_lab::disk::Loss;

use super::faults::packets::Packets;
use super::faults::partition::Sides;
use super::generate::stopped_by;
use super::*;

fn fault(entry: &Entry) -> &Fault {
    entry.fault().expect("a uniform plan has no episodes")
}

fn check_written(entries: &[Entry], settings: &Settings) -> Result<(), SettingsError> {
    validate::check_nodes(entries, settings, &settings.node_ids())
}

fn settings(seed: u64, nodes: u32, time_ms: u64) -> Settings {
    Settings {
        seed,
        nodes,
        clients: 10,
        time_ms,
        workload: WorkloadName::REGISTER,
        faults: FaultKind::families().collect::<Vec<_>>(),
        rate: 1_000,
        keys: 5,
        read_level: ReadLevel::Linearizable,
        groups: 1,
        replicas: None,
        shards: 1,
        op_timeout_ms: 2_000,
    }
}

#[test]
fn the_seed_determines_the_plan() {
    let plan = draw(&settings(42, 5, 30_000));
    assert_eq!(plan, draw(&settings(42, 5, 30_000)));
    assert_ne!(plan.entries, draw(&settings(43, 5, 30_000)).entries);
    let text = serde_json::to_string(&plan).expect("plans serialise");
    assert_eq!(serde_json::from_str::<Plan>(&text).expect("plans deserialize"), plan);
}

#[test]
fn the_default_run_has_more_than_five_of_each_kind() {
    for seed in 0..200 {
        let plan = draw(&settings(seed, 5, 30_000));
        for kind in FaultKind::families() {
            assert!(plan.count(kind) >= 5, "seed {seed}: {} {kind}s", plan.count(kind));
        }
        for planned in &plan.entries {
            let lasts = (1_000..=3_000).contains(&planned.for_ms);
            assert!(lasts || fault(planned).is_instant(), "seed {seed}: {planned}");
        }
    }
}

#[test]
fn faults_end_in_time_and_never_overlap_within_a_kind() {
    for seed in 0..100 {
        for (nodes, time_ms) in [(1, 1_000), (1, 30_000), (2, 30_000), (3, 12_345), (5, 30_000), (7, 90_000)]
        {
            let mut requested = settings(seed, nodes, time_ms);
            requested.faults.retain(|kind| FaultSupport::of(nodes, 2).obstacle(*kind, true).is_none());
            let plan = draw(&requested);
            assert!(plan.entries.is_sorted_by_key(|planned| planned.at_ms), "seed {seed}");
            for kind in &requested.faults {
                assert!(plan.count(*kind) >= 1, "seed {seed}, {nodes} nodes: no {kind}");
                let mut free_ms = 0;
                for planned in plan.entries.iter().filter(|planned| fault(planned).kind == *kind) {
                    assert!(planned.at_ms >= free_ms, "seed {seed}: {planned} begins before {free_ms}");
                    let is_instant = planned.for_ms == 0;
                    assert_eq!(is_instant, fault(planned).is_instant(), "seed {seed}: {planned}");
                    free_ms = planned.until_ms();
                }
                assert!(free_ms <= time_ms, "seed {seed}: {kind} until {free_ms} of {time_ms}");
            }
        }
    }
}

#[test]
fn at_least_one_node_always_runs() {
    for seed in 0..200 {
        for nodes in [3, 4, 5, 7] {
            let plan = draw(&settings(seed, nodes, 60_000));
            for at_ms in (0..60_000).step_by(50) {
                let hit: usize = plan
                    .entries
                    .iter()
                    .filter(|planned| (planned.at_ms..planned.until_ms()).contains(&at_ms))
                    .filter_map(|planned| stopped_by(planned).map(|victims| victims.count(nodes as usize)))
                    .sum();
                assert!(hit < nodes as usize, "seed {seed}: {hit} of {nodes} nodes at {at_ms} ms");
            }
        }
    }
}

#[test]
fn leaders_and_majorities_are_hit_too_and_kinds_overlap() {
    let plans: Vec<Plan> = (0..20).map(|seed| draw(&settings(seed, 5, 30_000))).collect();
    let faults = || plans.iter().flat_map(|plan| &plan.entries);
    assert!(faults().any(|planned| matches!(stopped_by(planned), Some(Victims::Role { .. }))));
    assert!(faults().any(|planned| stopped_by(planned).is_some_and(|victims| victims.count(5) == 3)));
    assert!(faults().filter(|planned| stopped_by(planned).is_some_and(|v| v.count(5) == 1)).count() > 100);
    let overlap =
        plans.iter().any(|plan| plan.entries.windows(2).any(|pair| pair[1].at_ms < pair[0].until_ms()));
    assert!(overlap, "no faults overlap in twenty plans");
    for shape in Shape::ALL {
        let drawn = faults().any(|planned| fault(planned).parameters() == Some(&shape));
        assert!(drawn, "{shape} was never drawn");
    }
}

#[test]
fn membership_changes_keep_three_voters() {
    let leaves = |planned: &Entry| {
        fault(planned).kind == FaultKind::Members
            && matches!(fault(planned).victims, Some(Victims::Role { role: Role::Leader, .. }))
    };
    for seed in 0..50 {
        for nodes in [3, 4, 5, 15] {
            let plan = draw(&settings(seed, nodes, 30_000));
            let (mut joined, mut left, mut leader_left) = (0, 0, 0);
            for planned in &plan.entries {
                let fault = fault(planned);
                match fault.parameters() {
                    Some(AdminChange::Add { node }) => {
                        assert_eq!((Some(*node), node.0), (plan.settings.spare(), nodes + 1));
                        joined += 1;
                    }
                    Some(AdminChange::Remove) => {
                        assert_eq!(fault.victims_or_empty().count(nodes as usize), 1, "three voters stay");
                        leader_left += usize::from(leaves(planned));
                        left += 1;
                    }
                    Some(AdminChange::Transfer { order }) => assert_eq!(order.len(), nodes as usize),
                    Some(
                        AdminChange::MoveShard { shard, steps } | AdminChange::KillMover { shard, steps, .. },
                    ) => {
                        assert!(*shard < plan.settings.shards && *steps > 0, "{planned}");
                    }
                    Some(AdminChange::Leave { group }) => assert!((1..=plan.settings.groups).contains(group)),
                    None => {}
                }
                if let Some(Packets { impairment, .. }) = fault.parameters() {
                    assert!(!impairment.is_none(), "{planned}");
                }
                assert!(fault.parameters::<Sides>().is_none(), "{planned} is not part of uniform plans");
            }
            assert_eq!(joined + left, plan.count(FaultKind::Members));
            assert!(
                (joined > 0) == (nodes < 15) && (left > 0) == (nodes > 3),
                "seed {seed}: {joined}, {left}"
            );
            assert!(leader_left <= left);
        }
    }
    let drawn = (0..20).any(|seed| draw(&settings(seed, 5, 30_000)).entries.iter().any(leaves));
    assert!(drawn, "no leader leaves in twenty plans");
}

#[test]
fn the_first_power_failure_loses_all_unsynced_data_on_every_node() {
    for seed in 0..50 {
        let plan = draw(&settings(seed, 5, 30_000));
        let mut losses = plan.entries.iter().filter_map(|planned| {
            let loss: &Loss = fault(planned).parameters()?;
            Some((fault(planned).victims_or_empty().count(5), loss.keep_percent))
        });
        assert_eq!(losses.next(), Some((5, 0)), "seed {seed}");
        assert!(losses.any(|(count, keep_percent)| count < 5 && keep_percent > 0), "seed {seed}");
    }
}

#[test]
fn admin_faults_do_not_change_the_other_faults_of_a_seed() {
    let all = draw(&settings(42, 5, 30_000));
    let mut fewer = settings(42, 5, 30_000);
    fewer.faults.retain(|kind| !kind.is_change());
    let of_others = all.entries.into_iter().filter(|planned| !fault(planned).kind.is_change());
    assert_eq!(of_others.collect::<Vec<_>>(), draw(&fewer).entries);
}

#[test]
fn packet_faults_do_not_change_the_other_faults_of_a_seed() {
    let all = draw(&settings(42, 5, 30_000));
    let mut fewer = settings(42, 5, 30_000);
    fewer.faults.retain(|kind| *kind != FaultKind::Packets);
    let others = all.entries.into_iter().filter(|planned| fault(planned).kind != FaultKind::Packets);
    assert_eq!(others.collect::<Vec<_>>(), draw(&fewer).entries);
}

#[test]
fn fault_sets_are_read_and_resolved() {
    assert_eq!("all".parse(), Ok(FaultSelection::ALL));
    assert_eq!("none".parse(), Ok(FaultSelection::of([])));
    assert_eq!("pause,kill,pause".parse(), Ok(FaultSelection::of([FaultKind::Kill, FaultKind::Pause])));
    let message = "kill,fire".parse::<FaultSelection>().expect_err("an unknown fault").to_string();
    assert!(message.contains("`fire`") && message.contains("hint:"), "{message}");
    let all_on = |nodes| {
        let available = FaultSupport::of(nodes, 1).resolve(FaultSelection::ALL, true);
        let available = available.expect("`all` skips unsupported kinds");
        (available.kinds.families(), available.left_out)
    };
    let (kinds, left_out) = all_on(1);
    assert_eq!(kinds, [FaultKind::Kill, FaultKind::Pause]);
    assert_eq!(left_out[0], (FaultKind::Partition, "one node has no links".to_owned()));
    assert_eq!(left_out.len(), 9, "admin faults need a larger cluster: {left_out:?}");
    let (kinds, left_out) = all_on(2);
    use FaultKind::{Disk, Kill, Packets, Partition, Pause, Power, Transfer};
    assert_eq!(kinds, [Kill, Pause, Partition, Transfer, Packets, Power, Disk]);
    assert_eq!(left_out[0], (FaultKind::Members, "three voters always stay".to_owned()));
    let others = Vec::from_iter(left_out[1..].iter().map(|(kind, _)| *kind));
    assert_eq!(others, [FaultKind::Clocks, FaultKind::Resources, FaultKind::Damage]);
    assert!(
        FaultSupport::of(1, 1).resolve(FaultSelection::of([FaultKind::Partition]), true).is_err(),
        "a named kind is required"
    );
}

#[test]
fn settings_out_of_range_are_named() {
    let check = |change: fn(&mut Settings), flag: &str| {
        let mut settings = settings(1, 5, 30_000);
        change(&mut settings);
        let error = settings.check().expect_err(flag).to_string();
        assert!(error.contains(flag) && error.contains("hint:"), "{error}");
    };
    check(|s| s.nodes = 0, "--nodes 0");
    check(|s| s.nodes = 16, "--nodes 16");
    check(|s| s.clients = 0, "--clients 0");
    check(|s| s.time_ms = 999, "--time 999 ms");
    check(|s| s.rate = 0, "--rate 0");
    check(|s| s.keys = 2, "--keys 2");
    check(|s| s.shards = 0, "--shards 0");
    check(|s| s.op_timeout_ms = 0, "--op-timeout 0 ms");
    check(|s| (s.workload, s.read_level) = (WorkloadName::BANK, ReadLevel::Stale), "--workload bank");
    assert!(settings(1, 5, 30_000).check().is_ok());
}

#[test]
fn a_printed_plan_is_a_valid_schedule() {
    let mut of_one_group = settings(42, 5, 30_000);
    of_one_group.faults.retain(|kind| !kind.is_of_groups());
    let summary = "6 transfers, 6 packet faults, 6 power failures, 6 disk faults, 6 clock faults, \
                6 resource limits, 6 corrupted files; all undone by 2";
    assert!(draw(&of_one_group).to_string().contains(summary), "{}", draw(&of_one_group));
    let plan = draw(&settings(42, 5, 30_000));
    let text = plan.to_string();
    let schedule: Schedule = text.parse().unwrap_or_else(|error| panic!("{error}\n{text}"));
    assert_eq!(schedule.entries, plan.entries, "{text}");
    assert_eq!(schedule.options.settings_for(0, timed_families(&schedule.entries)), plan.settings, "{text}");
    assert!(
        text.contains(
            "84 faults: 6 kills, 6 pauses, 6 partitions, 6 membership changes, 6 transfers, 6 shard migrations, \
             6 group departures, 6 kills during a migration, 6 packet faults, \
             6 power failures, 6 disk faults, \
             6 clock faults, 6 resource limits, 6 corrupted files; all undone by 2"
        ),
        "{text}"
    );
}

#[test]
fn a_late_fault_is_recorded_with_its_actual_duration() {
    let check = |text: &str, at_ms: u64, expected: &str| {
        let planned = Entry::read(&mut Words::of(text)).unwrap_or_else(|error| panic!("{text}: {error}"));
        assert_eq!(planned.as_executed(at_ms, 7).to_string(), expected);
    };
    check("1.000 kill n1 for 2.000", 1_000, "1.000 on answer 7: kill n1 for 2.000");
    check("1.000 kill n1 for 2.000", 1_500, "1.500 on answer 7: kill n1 for 1.500");
    check("1.000 kill n1 for 2.000", 4_000, "4.000 on answer 7: kill n1 for 0.001");
    check("1.000 damage n1 rot draw 3 for 0.000", 1_500, "1.500 on answer 7: damage n1 rot draw 3 for 0.000");
    check("1.000 on answer 5: kill n1 for 2.000", 1_500, "1.500 on answer 7: kill n1 for 2.000");
}

/// Covers future fault kinds too: a kind that cannot be written to a schedule cannot be replayed.
#[test]
fn every_generated_fault_round_trips() {
    for seed in 0..50 {
        for planned in draw(&settings(seed, 5, 60_000)).entries {
            let text = planned.to_string();
            let read = Entry::read(&mut Words::of(&text));
            assert_eq!(read.unwrap_or_else(|error| panic!("{text}: {error}")), planned, "{text}");
        }
    }
}

#[test]
fn old_spellings_parse_to_the_same_fault_and_stay_in_json() {
    let read =
        |text: &str| Fault::read(&mut Words::of(text)).unwrap_or_else(|error| panic!("{text}: {error}"));
    for (old, new, json) in [
        ("strain n2 cpu=20%", "limit n2 cpu=20%", r#""strain":"#),
        ("strain leader n5 memory=5mb", "limit leader n5 memory=5mb", r#""strain":"#),
        ("damage n2 astray draw 17", "damage n2 misdirected draw 17", r#""harm":"astray""#),
    ] {
        let fault = read(old);
        assert_eq!(fault, read(new));
        assert_eq!(fault.to_string(), new);
        let stored = serde_json::to_string(&Entry::timed(0, 0, fault)).expect("a fault is plain data");
        assert!(stored.contains(json), "{stored}");
    }
}

#[test]
fn syntax_errors_suggest_only_the_new_spellings() {
    for (text, old, new) in [("burn n1", "strain", "limit"), ("damage n1 burn", "astray", "misdirected")] {
        let error = Fault::read(&mut Words::of(text)).expect_err(text).to_string();
        assert!(error.contains(new) && !error.contains(old), "{error}");
    }
}

#[test]
fn handwritten_faults_are_parsed_and_errors_name_the_word() {
    let read = |text: &str| Entry::read(&mut Words::of(text));
    for text in [
        "1.000 kill leader for 2.000",
        "1.000 pause minority n3 for 0.500",
        "1.000 cut n1 n2 > rest for 1.000",
        "1.000 cut controller <> rest for 1.000",
        "1.000 partition mute follower for 1.000",
        "1.000 remove recipient for 1.000",
        "1.000 kill all for 1.000",
        "1.000 on answer 987: kill leader for 1.000",
        "0.000 when n3 leads g1: partition mute n3 for 1.000",
    ] {
        assert_eq!(read(text).unwrap_or_else(|error| panic!("{text}: {error}")).to_string(), text);
    }
    let check = |text: &str, expected: &str| {
        let error = read(text).expect_err(text).to_string();
        assert!(error.starts_with(expected), "{text}: {error}");
    };
    check("soon kill n1 for 1", "word 1: `soon`, expected seconds");
    check("1 disk n1 fails 0 for 0", "word 5: `0`, expected a sync number");
    check("1 power n1 keep 140 torn 512 draw 1 for 0", "word 5: `140`, expected a percentage");
    check("1 burn n1 for 1", "word 2: `burn`, expected a fault: one of kill, pause, ");
    check("1 kill for 1", "word 3: `for`, expected a node like n3, or a role");
    check("1 on answer 7 kill n1 for 1", "word 4: `7`, expected the number of an answer, like 987:");
    check("1 when n1 rests: kill n1 for 1", "word 4: `rests:`, expected `leads`");
    check("1 kill n1 for", "word 5: the line ends, expected seconds");
    assert_eq!(read("1 kill n1").expect("it lasts to the end").for_ms, Entry::UNTIL_END);
    check("1 kill n1 for ever", "word 5: `ever`, expected seconds");
    check("1 kill n1 for 1 or 2", "word 6: `or`, expected the end");
    check("1 cut n1 > others for 1", "word 5: `others`, expected `rest`, or the nodes on the other side");
    check("1 move s1 +0 for 1", "word 4: `+0`, expected a distance in groups");
    check("1 partition square n1 for 1", "word 3: `square`, expected one of halves, minority, ");
}

#[test]
fn a_schedule_is_read_line_by_line_and_errors_name_the_line() {
    let text =
        "# mine\nset nodes 3\nset node-arg --sync=never\n\n2 kill n1 for 1  # the second\n1 pause n2 for 1\n";
    let schedule: Schedule = text.parse().expect("a valid schedule");
    assert_eq!((schedule.options.nodes, schedule.options.node_args.len()), (Some(3), 1));
    assert_eq!(schedule.entries.iter().map(|planned| planned.at_ms).collect::<Vec<_>>(), [1_000, 2_000]);
    let check = |text: &str, expected: &str| {
        let error = text.parse::<Schedule>().expect_err(text).to_string();
        assert!(error.starts_with(expected) && error.contains("hint: "), "{text}: {error}");
    };
    check("set nodes 3\n1 kill", "line 2: word 3: the line ends, expected a node like n3");
    check("set nodes three", "line 1: invalid value 'three' for '--nodes <N>'");
    check("set fire 3", "line 1: unexpected argument '--fire'");
    check("set nodes", "line 1: word 3: the line ends, expected its value");
    let settings = settings(1, 3, 10_000);
    let check_text = |text: &str| check_written(&text.parse::<Schedule>().expect(text).entries, &settings);
    assert!(check_text("1 kill n3 for 1\n1 add n4 for 1").is_ok());
    let error = check_text("1 kill n4 for 1").expect_err("the cluster has three nodes").to_string();
    assert!(error.contains("cannot target n4") && error.contains("n1, n2, n3"), "{error}");
    for (trigger, unknown_node) in
        [("when n9 leads g1", "n9"), ("when n1 leads g7", "g7"), ("before sync 1 of n8", "n8")]
    {
        let error = check_text(&format!("1 {trigger}: kill n1 for 1")).expect_err(trigger).to_string();
        assert!(error.contains(&format!("cannot wait for {unknown_node}")), "{error}");
    }
}

#[test]
fn a_schedule_keeps_paths_and_arguments_with_spaces() {
    let requested = Options {
        node_bin: Some("/My Job #7/ordeal".into()),
        node_args: vec!["--log=a b".to_owned()],
        ..Options::default()
    };
    let schedule = Schedule { options: requested, entries: vec![] };
    assert_eq!(schedule.to_string().parse(), Ok(schedule));
}

#[test]
fn swarms_vary_by_seed_and_leave_a_node_running() {
    let (mut without, mut counts) = (0, std::collections::BTreeSet::new());
    for seed in 0..200 {
        let requested = settings(seed, 5, 30_000);
        let faults = swarm(&requested);
        assert_eq!(faults, swarm(&requested), "seed {seed}");
        assert!(!faults.is_empty() && check_written(&faults, &requested).is_ok(), "seed {seed}");
        let present = timed_families(&faults);
        without += requested.faults.len() - present.len();
        counts.insert(faults.len());
        for kind in present {
            let of_kind: Vec<_> = faults.iter().filter(|planned| fault(planned).kind == kind).collect();
            assert!(of_kind.windows(2).all(|pair| pair[0].until_ms() < pair[1].at_ms), "seed {seed}: {kind}");
        }
        for at_ms in (0..30_000).step_by(100) {
            let in_force =
                faults.iter().filter(|planned| (planned.at_ms..planned.until_ms()).contains(&at_ms));
            let hit: usize = in_force.filter_map(stopped_by).map(|victims| victims.count(5)).sum();
            assert!(hit < 5, "seed {seed}: {hit} of 5 nodes at {at_ms} ms");
        }
    }
    assert!(without > 200 && counts.len() > 15, "{without} kinds left out, {counts:?} faults");
}

#[test]
fn a_rescaled_schedule_means_the_same_to_the_nodes() {
    for (from, to, before, after) in [
        (10, 1, "set time 3s\n0.5 episode partition for 1.2", "set time 30s\n5 episode partition for 12"),
        (1, 4, "set time 20s\n2 on answer 9: kill n1 for 1", "set time 5s\n0.5 kill n1 for 0.25"),
        (5, 5, "2 on answer 9: kill n1 for 1", "2 on answer 9: kill n1 for 1"),
        (1, 100, "0.001 pause n1 for 0.001", "0.001 pause n1 for 0.001"),
        (10, 1, "episode partition", "episode partition"),
    ] {
        let mut schedule: Schedule = before.parse().unwrap();
        let [from, to] = [from, to].map(|factor| ordeal_lab::clocks::Speed::new(factor).unwrap());
        timing::rescale(&mut schedule.entries, schedule.options.time.as_mut(), from, to);
        assert_eq!(schedule, after.parse().unwrap(), "{before}");
    }
}
