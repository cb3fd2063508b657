//! Recovery after SIGKILL: TestPersist1 to TestPersist3.

use crate::scenario::Step;
use crate::scenario::context::{ELECTION, Testbed};

scenarios! {
    defaults {}

    /// Kills and restarts all nodes, then the leader twice, then a follower, committing in between.
    "persist-1" { source: "TestPersist1 2C/3C", seconds: 6, script: persist_1 }
    /// Five rounds of kills after which the next majority has the latest entry only on one node's disk.
    "persist-2" { source: "TestPersist2 2C/3C", seconds: 20, nodes: 5, script: persist_2 }
    /// Two nodes commit an entry while the third is isolated; both are killed, and only the leader restarts.
    "persist-3" { source: "TestPersist3 2C/3C", seconds: 4, script: persist_3 }
}

fn persist_1(testbed: &mut Testbed<'_>) -> Step {
    testbed.agree(3)?;
    let all = testbed.nodes();
    testbed.crash_all(&all)?;
    testbed.restart_all(&all)?;
    testbed.agree(3)?;
    let leader = testbed.one_leader()?;
    testbed.crash(leader)?;
    testbed.restart(leader)?;
    testbed.agree(3)?;
    let leader = testbed.one_leader()?;
    testbed.crash(leader)?;
    testbed.agree(2)?;
    testbed.restart(leader)?;
    testbed.agree(3)?;
    let leader = testbed.one_leader()?;
    let follower = testbed.others(&[leader])[0];
    testbed.crash(follower)?;
    testbed.agree(2)?;
    testbed.restart(follower)?;
    testbed.agree(3)?;
    Ok(())
}

fn persist_2(testbed: &mut Testbed<'_>) -> Step {
    for _ in 0..5 {
        testbed.agree(5)?;
        let leader = testbed.one_leader()?;
        let [a, b, c, d] = testbed.others(&[leader])[..] else { unreachable!("five nodes") };
        testbed.disconnect(&[a, b])?;
        testbed.agree(3)?;
        testbed.crash_all(&[leader, c, d])?;
        // The two nodes that missed the entry restart, and must not elect a leader without a third.
        testbed.crash_all(&[a, b])?;
        testbed.connect_all()?;
        testbed.restart_all(&[a, b])?;
        testbed.pause(ELECTION)?;
        testbed.no_leader()?;
        testbed.restart(c)?;
        testbed.agree(3)?;
        testbed.restart_all(&[leader, d])?;
    }
    testbed.agree(5)?;
    Ok(())
}

fn persist_3(testbed: &mut Testbed<'_>) -> Step {
    testbed.agree(3)?;
    let leader = testbed.one_leader()?;
    let [first, second] = testbed.others(&[leader])[..] else { unreachable!("three nodes") };
    testbed.disconnect(&[second])?;
    testbed.agree(2)?;
    testbed.crash_all(&[leader, first])?;
    testbed.connect(&[second])?;
    testbed.restart(leader)?;
    testbed.agree(2)?;
    testbed.restart(first)?;
    testbed.agree(3)?;
    Ok(())
}
