//! Values that a node's `[[init]]` step captures, in the files and commands of the other nodes.

use test_support::Need;

use super::containers::{Project, User};
use crate::cluster::manual_faults::Cluster;
use crate::support::example::Example;

/// Each node makes a key, and its step already reads the file that will name all keys. The nodes are not root, and a
/// child of theirs imports the Python module.
const KEYED: &str = r#"
name = "keyed"
path = ["/usr/bin"]
non_root = true
ports = { client = 8000 }
parameters = { suffix = "" }
files = { peers = "peers{{ suffix }}:{% for n in nodes %}{% if n.key %} {{ n.key }}{% endif %}{% endfor %}" }

[[init]]
command = ["sh", "-ec", "test \"$(cat peers)\" = peers:; echo {{ name }}-$(od -An -N8 -tx8 /dev/urandom | tr -d ' ') | tee key"]
expect = '(?<key>\S+)'

[[process]]
command = ["sh", "-ec", """
python3 -c 'import subprocess; subprocess.run(["python3", "-c", "import ordeal"], check=True)'
echo {{ key }} "$@" >arguments
exec python3 -Sm http.server 8000""", "sh", { each_node = "{{ node.key }}" }]
"#;

#[test]
fn every_node_of_a_local_cluster_knows_all_keys_at_every_start() {
    let needs = [Need::KernelNetwork, Need::Command("ls /usr/bin/python3")];
    let Some(project) = Project::without_images(&needs) else { return };
    project.write("keyed.toml", KEYED);
    let cluster = Cluster::up(project, User::Ordinary, "--system keyed.toml --nodes 2");
    let read = |node: &str, file: &str| {
        cluster.run(&format!("exec {node} -- cat {file}")).exits(0).stdout.trim().to_owned()
    };
    let keys = [read("n1", "key"), read("n2", "key")];
    let check = |suffix: &str| {
        for (node, key) in ["n1", "n2"].into_iter().zip(&keys) {
            assert_eq!(read(node, "peers"), format!("peers{suffix}: {}", keys.join(" ")));
            assert_eq!(read(node, "arguments"), format!("{key} {}", keys.join(" ")));
            cluster.run(&format!("exec {node} -- rm arguments")).exits(0);
        }
    };
    check("");
    cluster.run("down").exits(0);
    cluster.start("--set suffix=2");
    check("2");
}

#[test]
fn a_value_that_cannot_exist_is_refused() {
    for (from, to, error) in [
        ("<key>", "<hostname>", "already a variable `hostname`"),
        ("{{ n.key }}", "{{ n.kye }}", "kye"),
        ("[[init]]", "[[init]]\non = 'first'", "key"),
    ] {
        let example = Example::new();
        example.write("system.toml", &KEYED.replace(from, to));
        example.run("system list system.toml").exits(3).reports_error(error);
    }
}

#[test]
fn a_node_does_not_start_without_a_value_of_a_later_node() {
    let Some(example) = Example::needing("system.toml") else { return };
    example.write("system.toml", &format!("start_in_order = true{KEYED}"));
    example.run("system check system.toml").exits(13).stderr_has("may not be captured yet");
}
