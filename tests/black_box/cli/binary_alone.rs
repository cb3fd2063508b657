//! The binary and `python3` are enough: it carries its Python module, and says when a client cannot start.

use std::fs;
use std::process::Command;

use test_support::{Need, path_without_python_shim, require};

use crate::support::example::Example;
use crate::{CommandOutput, ORDEAL, execute};

const TOKEN: &str = "Zq83hTw0planted71";
const MODEL: &str = "class Register:\n    def __init__(self): self.value = None\n    \
                     def write(self, value): self.value = value\n    def read(self): return self.value\n";

/// A directory with a copy of the binary, whose commands have no variables but the `PATH` and no usable home.
struct Bare(Example);

impl Bare {
    fn new() -> Option<Bare> {
        if !require(&[Need::KernelNetwork, Need::Program("python3")]) {
            return None;
        }
        let example = Example::empty();
        for name in ["bin", "tmp", "library"] {
            fs::create_dir(example.path(name)).unwrap();
        }
        execute(Command::new("cp").arg(ORDEAL).arg(example.path("bin"))).exits(0);
        let bare = Bare(example);
        bare.shell("ordeal system init api --from http").exits(0);
        Some(bare)
    }

    fn shell(&self, line: &str) -> CommandOutput {
        let dir = self.0.root();
        let mut command = Command::new("sh");
        command.args(["-c", line]).current_dir(dir).env_clear();
        command.env("PATH", format!("{}/bin:{}", dir.display(), path_without_python_shim().display()));
        execute(command.env("HOME", "/dev/null").env("TMPDIR", dir.join("tmp")))
    }
}

#[test]
fn a_client_class_a_model_class_and_an_export_need_nothing_else() {
    let Some(bare) = Bare::new() else { return };
    let files = &bare.0;
    // The node is ready only for a probe with this method and header.
    let probe = format!(r#"ready = {{ method = "PUT", headers.Authorization = "Bearer {TOKEN}", "#);
    files.edit("api/system.toml", "ready = { ", &probe);
    files.edit("api/system.toml", "defaults = { ", "defaults = { nodes = 1, ");
    files.edit("api/system.toml", "clients = 6", "clients = 2, op-timeout = '30s'");
    files.edit("api/system.toml", "leader = ", "# leader = ");
    let is_probe = r#"self.command == "PUT" and self.headers["Authorization"]:"#;
    files.edit("api/server.py", r#"self.path == "/status":"#, is_probe);

    // The user's own path still works.
    files.write("library/mine.py", "");
    files.edit("api/client.py", "import ordeal", "import mine, ordeal");
    bare.shell("PYTHONPATH=$PWD/library ordeal system check api").exits(0);
    files.edit("api/client.py", "import mine, ordeal", "import ordeal");

    files.edit("api/server.py", "(200, row[0])", "(200, 'never written')");
    bare.shell("ordeal run --system api --workload register --faults none --until ops=30").exits(10);
    files.write("model.py", MODEL);
    bare.shell("ordeal check latest --model model.py:Register").exits(10);

    bare.shell("ordeal export latest -o bug && rm -r api").exits(0);
    bare.shell(&format!("grep -r {TOKEN} bug ordeal-runs")).exits(1);
    bare.shell("Authorization=other bug/reproduce").exits(10);
    assert_eq!(bare.shell("ls -A tmp").exits(0).stdout, "");
}

#[test]
fn a_client_that_cannot_start_is_reported_with_its_error() {
    let Some(bare) = Bare::new() else { return };
    let files = &bare.0;
    // Waiting for this limit is no way to pass.
    files.edit("api/system.toml", "defaults = { ", "start_timeout = '1h'\ndefaults = { nodes = 1, ");
    files.edit("api/client.py", "import ordeal", "import absent_driver");
    let error = "No module named 'absent_driver'";
    let report = bare.shell("ordeal doctor --system api").exits(13).stdout;
    assert!(report.contains(error), "{report}");
    bare.shell("ordeal system check api").exits(13).stderr_has(error);

    // A client may exit because its server is not there yet.
    files.edit("api/client.py", "import absent_driver", "import ordeal, socket, sys");
    let connects = "if socket.socket().connect_ex((sys.argv[3], 4000)): sys.exit(1)\nclass Client";
    files.edit("api/client.py", "class Client", connects);
    bare.shell("ordeal doctor --system api").exits(0);
}
