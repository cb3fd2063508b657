//! A run passes only if the system still works. `reference::combinations` has the cases that need an elected leader.

use super::verdicts::{assert_problems, can_run, system};
use crate::support::example::Example;

const REGISTER: &str = "workloads = ['register']";
const KILL_N2: &str = "set time 1s\n0 on answer 150: kill n2 for 0.2";

/// Returns the lines with which n2, once it has restarted, drops the requests for which a Python condition holds.
fn refusing(condition: &str) -> String {
    format!(
        "execute = node.execute\n\
         def handle(request):\n    if {condition}: raise OSError()\n    return execute(request)\n\
         if name == 'n2' and starts: node.execute = handle"
    )
}

/// Each of these waits out the time for recovery, so they run side by side.
#[test]
#[ignore = "long"]
fn a_part_of_the_service_that_does_not_return_fails_the_run() {
    if !can_run() {
        return;
    }
    let forgets_n3 = "if starts: open(f'{sys.path[0]}/forgot-{name}-n3', 'w').close()";
    let list = "['sh', '-c', '[ -e {{ here }}/forgot-{{ name }}-{{ target.name }} ] || echo listed']";
    let members = format!("{REGISTER}\nadmin.member = {{ command = {list}, expect = 'listed' }}");
    let cas = refusing("request['f'] == 'cas'");
    test_support::cluster_slots(2);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            assert_problems(&system(&members, forgets_n3, KILL_N2), 12, &["whether n3 is a member"])
        });
        scope.spawn(|| {
            let example = system("workloads = ['cas']", &cas, &KILL_N2.replace("150", "300"));
            assert_problems(&example, 12, &["no longer performs a kind of operation (`cas`)"])
        });
        scope.spawn(|| {
            let example = system(REGISTER, "", "set time 1s\n0 on answer 50: pause n1 for 1.5");
            example.edit("system.toml", "fails_over = false", "fails_over = true");
            assert_problems(&example, 12, &["the cluster takes no writes while only n1 is away"])
        });
        // Without that line, the fixed primary may be the design.
        scope.spawn(|| {
            let example = system(REGISTER, "", "set time 1s\n0 on answer 50: pause n1 for 1.5");
            example.edit("system.toml", "fails_over = false", "");
            assert_problems(&example, 11, &["declare `fails_over = false`"])
        });
    });
}

#[test]
#[ignore = "long"]
fn a_fault_that_is_too_short_for_a_failover_ends_on_time() {
    if !can_run() {
        return;
    }
    let example = system(REGISTER, "", "set time 1s\nset failover 1m\n0 on answer 50: pause n1 for 1.5");
    example.edit("system.toml", "fails_over = false", "fails_over = true");
    assert_problems(&example, 0, &[]);
}

/// A follower of the store answers its own clients only with follower reads, so each node needs clients that make those.
/// If the clients' seeds chose them, this seed would give all readers of that kind to n2.
#[test]
#[ignore = "long"]
fn a_leader_of_the_store_that_becomes_a_follower_is_not_taken_for_stuck() {
    let example = Example::empty();
    example
        .write("schedule", "set nodes 3\nset strategy aimed\nset time 1s\n0 on answer 300: transfer n2 n1\n");
    example.run("run --schedule schedule --seed 1463").exits(0);
}

#[test]
#[ignore = "long"]
fn a_node_that_never_worked_is_named_and_not_counted() {
    if !can_run() {
        return;
    }
    let code = refusing("True").replace("'n2' and starts", "'n3'");
    let checks = assert_problems(&system(REGISTER, &code, KILL_N2), 0, &[])["checks"].to_string();
    assert!(checks.contains("2 nodes working as before the faults; n3 never worked"), "{checks}");
}

#[test]
#[ignore = "long"]
fn a_queue_that_never_delivers_is_not_tested() {
    if !can_run() {
        return;
    }
    let example = system("workloads = ['queue']", "random.choice = lambda items: None", KILL_N2);
    assert_problems(&example, 11, &["`dequeue` never worked"]);
}

#[test]
#[ignore = "long"]
fn a_replica_that_repairs_itself_slowly_is_not_blamed() {
    if !can_run() {
        return;
    }
    let code = "began, execute = time.time(), node.execute\n\
                is_stale = lambda it: it['f'] == 'read' and 'probe' not in it['key'] and time.time() < began + 25\n\
                if name == 'n2' and starts: node.execute = lambda it: None if is_stale(it) else execute(it)";
    let schedule = format!("set consistency-models durable\n{KILL_N2}");
    assert_problems(&system(&format!("{REGISTER}\nrecovery_timeout = '2m'"), code, &schedule), 0, &[]);
}

#[test]
#[ignore = "long"]
fn the_clients_of_the_workload_make_the_final_reads() {
    if !can_run() {
        return;
    }
    let example = system(REGISTER, "", "set time 1s\nset keys 3\n0 on answer 20: pause n3 for 0.1");
    example.edit("schedule", "op-timeout 500ms", "op-timeout 20s");
    // After an error, a client would move to a node whose process it has not used yet.
    example.edit("server.py", "timeout=0.1", "timeout=20");
    // Each process notes, for each read of the workload, whether it has ever been asked to write.
    let note = "    has_written = request['f'] == 'write' or globals().get('has_written')\n    \
                open(f'{sys.path[0]}/asked', 'a').write(f\"{bool(has_written)}\\n\" * ('probe' not in request['key']))\n";
    example.edit("client.py", "    print(json.dumps(", &format!("{note}    print(json.dumps("));
    assert_problems(&example, 0, &[]);
    assert!(!example.read("asked").contains("False"));
}
