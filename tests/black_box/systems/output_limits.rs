//! Neither a program's output nor a template can fill the disk or the memory.

use crate::support::example::Example;

const FLOOD: &str = "import sys; sys.stderr.write('flood\\n' * 5_000_000)\n";

#[test]
fn a_clients_log_is_rotated() {
    let Some(example) = Example::needing("system.toml") else { return };
    example.write("client.py", &format!("{FLOOD}{}", example.read("client.py")));
    example.run("run --system system.toml --nodes 1 --clients 1 --faults none --time 1s").exits(0);
    let size = |name| example.path("ordeal-runs/latest/nodes").join(name).metadata().unwrap().len();
    assert!((8 << 20..17 << 20).contains(&(size("client.log") + size("client.log.old"))));
}

#[test]
fn a_template_that_blows_up_is_refused_with_its_line() {
    for body in ["", "text"] {
        let example = Example::new();
        let loops = "{% for a in nodes %}".repeat(22) + body + &"{% endfor %}".repeat(22);
        example.edit("system.toml", "{{ fsync }}", &loops);
        example.run("run --system system.toml --dry-run").exits(3).stderr_has("line 29").stderr_has("16 MiB");
    }
}
