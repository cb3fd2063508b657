//! Quiescence: idle groups send nothing, and any activity wakes them.

use ordeal_client::wire::NodeId;
use ordeal_node::raft::{Config, Index, Message, Role, lease_ticks};

use crate::member::{Member, command, n};
use crate::messages::{heartbeat, heartbeat_reply};
use crate::net::{Net, Packet};
use crate::paper_membership::remove;

/// Members send a heartbeat every tick, have an election timeout of 5, and quiesce after 4 idle ticks.
const QUIESCE_AFTER: u32 = 4;

/// A group whose nodes send node-level heartbeats on its behalf.
#[derive(Debug)]
struct Group {
    net: Net,
    /// Stopped nodes, which neither tick nor send nor receive.
    stopped: Vec<u32>,
}

impl Group {
    fn new(voters: u32, tune: impl Fn(&mut Config)) -> Group {
        let net = Net::with(voters, |config| {
            config.quiesce_after_ticks = Some(QUIESCE_AFTER);
            tune(config);
        });
        Group { net, stopped: Vec::new() }
    }

    /// A quiesced group led by n1.
    fn quiesced(voters: u32) -> Group {
        let mut group = Group::new(voters, |_| {});
        group.net.elect(1);
        group.ticks(20);
        assert!(group.is_quiesced(), "an idle group quiesces");
        group
    }

    /// Ticks all nodes `count` times. After each tick, every node sends a heartbeat to the peers that rely on
    /// it.
    fn ticks(&mut self, count: u32) {
        for _ in 0..count {
            let running: Vec<u32> =
                self.net.members.keys().map(|node| node.0).filter(|id| !self.stopped.contains(id)).collect();
            for &node in &running {
                self.net.member(node).tick();
            }
            self.net.settle();
            for &node in &running {
                self.send_node_heartbeats(node);
            }
        }
    }

    fn send_node_heartbeats(&mut self, node: u32) {
        for to in self.net.member(node).raft.heartbeat_dependents() {
            if self.net.is_connected(n(node), to) {
                self.net.member(to.0).raft.node_alive(n(node));
            }
        }
    }

    fn is_quiesced(&self) -> bool {
        self.net.members.values().all(|member| member.status().is_quiesced)
    }

    /// Runs for `ticks` ticks and returns the number of Raft messages delivered.
    fn messages_during(&mut self, ticks: u32) -> usize {
        self.net.delivered.clear();
        self.ticks(ticks);
        self.net.delivered.len()
    }

    fn leads(&mut self, node: u32) -> bool {
        self.net.leads(node)
    }

    fn commits(&mut self) -> Vec<Index> {
        self.net.members.values().map(|member| member.status().commit).collect()
    }
}

#[test]
fn an_idle_group_sends_no_messages() {
    for voters in [1, 2, 3, 5] {
        let mut group = Group::quiesced(voters);
        assert_eq!(group.messages_during(1_000), 0, "{voters} voters");
        assert!(group.leads(1) && group.net.leaders() == [(n(1), 1)]);
    }
    let mut never_quiesced = Group::new(3, |config| config.quiesce_after_ticks = None);
    never_quiesced.net.elect(1);
    never_quiesced.ticks(20);
    assert!(
        never_quiesced.messages_during(100) >= 400,
        "expected a heartbeat and a reply per follower and tick"
    );
}

#[test]
fn a_proposal_wakes_the_group_and_it_quiesces_again() {
    let mut group = Group::quiesced(3);
    group.net.member(1).propose("x");
    group.ticks(2);
    assert!(!group.is_quiesced());
    assert_eq!(group.commits(), [2, 2, 2]);
    group.ticks(20);
    assert!(group.is_quiesced() && group.messages_during(100) == 0);
}

/// This holds with leases too, because the lease has long expired.
#[test]
fn a_read_starts_a_heartbeat_round() {
    for leases in [false, true] {
        let mut group = Group::new(3, |config| {
            (config.heartbeat_ticks, config.election_ticks) = (5, 25);
            config.quiesce_after_ticks = Some(10);
            config.lease_ticks = lease_ticks(config.election_ticks).filter(|_| leases);
        });
        group.net.elect(1);
        group.ticks(100);
        assert!(group.is_quiesced());
        group.net.delivered.clear();
        group.net.member(1).raft.read(7).expect("the leader has capacity");
        group.net.settle();
        let heartbeats = group.net.delivered.iter();
        let heartbeats =
            heartbeats.filter(|packet| matches!(packet.message, Message::Heartbeat { rest: false, .. }));
        assert_eq!(heartbeats.count(), 2, "leases: {leases}");
        assert_eq!(group.net.member(1).answered.len(), 1);
        assert!(!group.is_quiesced(), "a read wakes the group");
    }
}

#[test]
fn a_leader_whose_node_is_silent_is_replaced() {
    let mut group = Group::quiesced(3);
    group.net.isolate(1);
    group.stopped.push(1);
    group.ticks(4);
    assert_eq!(group.messages_during(0), 0, "within the election timeout");
    group.ticks(16);
    assert!(group.leads(2) || group.leads(3));
}

/// CheckQuorum applies to a quiesced leader: it first wakes and sends heartbeats, then steps down.
#[test]
fn a_leader_without_node_heartbeats_wakes_and_steps_down() {
    let mut group = Group::quiesced(3);
    group.net.isolate(1);
    group.ticks(3);
    assert!(
        !group.net.member(1).status().is_quiesced && group.leads(1),
        "it wakes after two missed heartbeats"
    );
    group.ticks(3);
    assert!(!group.leads(1), "it steps down after an election timeout");
}

#[test]
fn a_silent_follower_keeps_the_group_awake_without_an_election() {
    let mut group = Group::quiesced(3);
    group.net.isolate(3);
    group.stopped.push(3);
    group.ticks(20);
    assert!(group.leads(1) && !group.net.member(1).status().is_quiesced);
    assert!(group.messages_during(10) > 0);
    group.net.heal();
    group.stopped.clear();
    group.ticks(30);
    assert!(group.is_quiesced() && group.net.leaders() == [(n(1), 1)]);
}

/// The node's heartbeats continue, but its replica no longer leads. That replica's own election timer wakes
/// the group.
#[test]
fn a_quiesced_group_elects_after_its_leader_restarts() {
    let mut group = Group::quiesced(3);
    let old = group.net.members.remove(&n(1)).expect("a member");
    group.net.members.insert(n(1), Member::new(old.config, old.disk));
    for _ in 0..30 {
        group.ticks(1);
        // Worst case: the node's heartbeats keep both followers quiesced.
        for to in [2, 3] {
            group.net.member(to).raft.node_alive(n(1));
        }
    }
    let leaders = group.net.leaders();
    assert!(matches!(leaders[..], [(_, 2..)]), "{leaders:?}");
    group.net.member(leaders[0].0.0).raft.propose(command("x")).expect("the leader has capacity");
    group.ticks(5);
    assert_eq!(group.commits(), [3, 3, 3]);
}

/// The node keeps sending heartbeats for other groups. They must not keep this group's followers quiesced for
/// as long as the disk hangs.
#[test]
fn a_quiesced_leader_with_a_stalled_disk_is_replaced() {
    for reads in [false, true] {
        let mut group = Group::new(3, |config| config.stall_ticks = config.election_ticks);
        group.net.elect(1);
        group.ticks(20);
        assert!(group.is_quiesced());
        group.net.member(1).disk_hangs = true;
        group.net.member(1).compact();
        for _ in 0..30 {
            group.ticks(1);
            if reads && !group.leads(1) {
                // A follower that is still quiesced forwards the read to the old leader.
                let _result_is_irrelevant = group.net.member(2).raft.read_here(9);
            }
            if !group.net.member(1).raft.suppresses_node_heartbeats() {
                [2, 3].iter().for_each(|&to| group.net.member(to).raft.node_alive(n(1)));
            }
        }
        let leaders = group.net.leaders();
        assert!(matches!(leaders[..], [(NodeId(2 | 3), 2..)]), "reads: {reads}, {leaders:?}");
    }
}

#[test]
fn a_closed_connection_wakes_a_follower_without_deposing_the_leader() {
    let mut group = Group::quiesced(3);
    group.net.member(2).raft.leader_unreachable(n(1));
    assert!(!group.net.member(2).status().is_quiesced);
    group.ticks(20);
    assert!(
        group.is_quiesced() && group.net.leaders() == [(n(1), 1)],
        "the pre-vote fails and the group quiesces again"
    );
}

/// A late heartbeat wakes the follower. Unless the leader wakes too, the follower would time out.
#[test]
fn a_leader_wakes_with_its_follower() {
    let mut group = Group::quiesced(3);
    group.net.member(2).step(n(1), heartbeat(1, 1, 1));
    assert!(!group.net.member(2).status().is_quiesced);
    group.net.settle();
    assert!(!group.net.member(1).status().is_quiesced, "the reply shows that the follower is awake");
    group.ticks(20);
    assert!(group.is_quiesced() && group.net.leaders() == [(n(1), 1)]);
}

#[test]
fn a_follower_with_uncommitted_entries_does_not_quiesce() {
    let proposal = |commit| Message::Heartbeat { term: 1, commit, round: 9, rest: true };
    let mut member = Member::lone(2, 1, &[1, 1]);
    member.step(n(1), proposal(1));
    assert_eq!(member.take_sent(), [(n(1), heartbeat_reply(1, 9))], "the second entry may be uncommitted");
    member.step(n(1), proposal(2));
    assert_eq!(
        member.take_sent(),
        [(n(1), Message::HeartbeatReply { term: 1, round: 9, rest: true, promise: 0 })]
    );
    assert_eq!((member.status().role, member.status().is_quiesced), (Role::Follower, true));
}

/// A reply to an earlier quiesce request says nothing about later entries.
#[test]
fn a_stale_quiesce_reply_does_not_count() {
    let mut group = Group::new(2, |_| {});
    group.net.elect(1);
    let mut first = None;
    while first.is_none() {
        group.ticks(1);
        let mut answers = group.net.delivered.iter();
        first = answers
            .find(|packet| matches!(packet.message, Message::HeartbeatReply { rest: true, .. }))
            .cloned();
    }
    group.net.member(1).propose("x");
    group.ticks(1);
    group.net.cut_one_way(1, 2);
    group.stopped.push(2);
    let old = first.expect("found");
    for _ in 0..12 {
        group.net.deliver(old.clone());
        group.ticks(1);
        assert!(!group.net.member(1).status().is_quiesced);
    }
}

/// The removed member never learns of its removal, and requests votes indefinitely.
#[test]
fn a_removed_member_does_not_keep_the_group_awake() {
    let mut group = Group::quiesced(3);
    group.net.member(1).raft.change_members(&remove(3)).expect("a change");
    group.ticks(50);
    group.net.delivered.clear();
    group.ticks(50);
    let requests = |packet: &&Packet| matches!(packet.message, Message::RequestVote { .. });
    assert!(group.net.delivered.iter().filter(requests).count() > 10, "n3 requests votes");
    assert!([1, 2].iter().all(|&node| group.net.member(node).status().is_quiesced));
}
