//! Secrets stay out of results and exports, and their owner can still replay them.
//!
//! Each test plants a different secret in each way, and has its programs print and store all that they get. A secret
//! has the word `planted` in its middle, so that a part of it is found too. The programs fail only if their secrets are
//! right, which shows that a replay has restored them.

use std::process::Command;

use test_support::Need;

use crate::systems::containers::Project;
use crate::{CommandOutput, execute, json};

const NIGHT: &str = "canary = []\n[[profile]]\nname = 'calm'\ntime = '1s'\nargs = ['--faults=none', '--set', 'api_key=Pr1-planted-profile']\n";

const SYSTEM: &str = r#"
name = "leaky"
max_nodes = 1
secrets = ["vendor", "vendor.dat"]
parameters = { password = "", api_key = "", dsn = "", vendor = "vendorplantedword", token = "Df1-planted-default" }
files = { "server.conf" = "requirepass Fi1-planted-files\npassword {{ password }}\n" }
ready = { log = "ready with {{ password }}$" }
commands = { dir = "commands", env = { PASSWORD = "{{ password }}", KEY = "{{ api_key }}", CAPTURED = "{{ unseal }}" } }

[[process]]
command = ["sh", "{{ here }}/server.sh", "{{ here }}", "--auth-token", "Ar1-planted-argument", "{{ dsn }}", "{{ vendor }}", "{{ token }}"]
env = { DB_PASS = "Li1-planted-literal", URL = "redis://:Ur1-planted-url@db", PASSWORD = "{{ password }}", KEY = "{{ api_key }}" }

[[setup]]
command = ["sh", "-c", "echo made-up Ca1-plan${$:+ted}-captured"]
expect = 'made-up (?<unseal>\S+)'
"#;

const SERVER: &str = r#"
all() { echo "$@"; env; cat server.conf; (cd "$1"; cat server.key closed.dat vendor.dat app.yaml; cut -d: -f3 .pgpass); }
all "$@" | tee text
(printf '\0\377'; all "$@") >binary
printf %s "$PASSWORD" | base64
ln "$1/closed.dat" linked
echo "ready with $PASSWORD"
exec sleep 600
"#;

/// Quotes, markup and a comment sign, which each kind of file escapes in its own way.
const PASSWORD: &str = r#"Se1<"planted'&#\set"#;

const COMPOSE: &str = r#"
services:
  app:
    image: docker-archive:app.tar
    command: [sh, -c, 'echo "$$0"; env; cat /run/secrets/* /etc/elsewhere; exec sleep 600', "${STRIPE}"]
    environment: ["DATABASE_URL=postgres://shop:${DB_PASSWORD}@db/shop", API_TOKEN, "DB_PASS=Li2-planted-literal", "GIVEN=${GIVEN_PASSWORD}"]
    env_file: app.vars
    secrets: [from_file, from_variable, {source: moved, target: /etc/elsewhere}]
    volumes: ["./tests:/opt/antithesis/test/v1:ro"]
secrets:
  from_file: {file: ./one.txt}
  from_variable: {environment: PLAIN}
  moved: {file: ./two.txt}
"#;

/// Runs a shell command as the user with this home directory, and without other variables.
fn run(project: &Project, user: &str, script: &str) -> CommandOutput {
    test_support::cluster_slots(1);
    let mut command = Command::new("sh");
    let path = format!("{}:{}", project.root().display(), std::env::var("PATH").unwrap());
    command.env_clear().env("PATH", path).env("HOME", project.path(user));
    let output = execute(command.args(["-c", &format!("umask 022; {script}")]).current_dir(project.root()));
    let printed = format!("{}{}", output.stdout, output.stderr);
    assert!(!printed.contains("planted"), "{printed}");
    output
}

/// Returns a script that prints its variables, and fails if `text` has the checksum of `expected`.
fn failing_if(project: &Project, text: &str, expected: &str) -> String {
    project.write("expected", expected);
    let sum =
        execute(Command::new("sh").args(["-c", "cksum <expected; rm expected"]).current_dir(project.root()))
            .stdout;
    format!(
        "#!/bin/sh\nenv\necho \"wrong total with {text}\"\n[ \"$(printf %s \"{text}\" | cksum)\" != '{}' ]\n",
        sum.trim()
    )
}

#[track_caller]
fn assert_no_secret_in(project: &Project, paths: &str) {
    // The other patterns are the word in Base64.
    let script = format!(
        "ls -d {paths} >/dev/null && ! grep -raoE '.{{0,40}}(planted|cGxhbnRl|BsYW50ZW|wbGFudGVk).{{0,20}}' {paths}"
    );
    execute(Command::new("sh").args(["-c", &script]).current_dir(project.root())).exits(0);
}

fn leaky_system() -> Option<Project> {
    let project = Project::without_images(&[Need::KernelNetwork])?;
    project.write("system.toml", SYSTEM);
    project.write("server.sh", SERVER);
    project.write("night.toml", NIGHT);
    project.write(".typed", PASSWORD);
    project.write(
        "server.key",
        "-----BEGIN PRIVATE KEY-----\nMIIEvQIBADANBgplantedkqhkiG9w0\n-----END PRIVATE KEY-----\n",
    );
    project.write("closed.dat", "closed planted by its mode\n");
    project.write("vendor.dat", "declared planted file\n");
    project.write(".pgpass", "db:shop:planted7\n");
    project.write("app.yaml", "database:\n  password: Co1-planted-config\n");
    project.shell("mkdir -p commands/main; chmod 644 server.key vendor.dat app.yaml; chmod 600 closed.dat");
    let driver = failing_if(&project, "$PASSWORD $KEY", &format!("{PASSWORD} Pr1-planted-profile"));
    project.write("commands/main/singleton_driver_total", &driver);
    project.shell("chmod +x commands/main/*");
    Some(project)
}

#[test]
#[ignore = "long"]
fn no_secret_of_a_system_file_reaches_a_night_or_an_export() {
    let Some(project) = leaky_system() else { return };
    let night = "GITHUB_TOKEN=Am1-planted-ambient ordeal nightly --system system.toml --config night.toml --budget 10m --jobs 1 \
                 --fail-fast --set \"password=$(cat .typed)\" --set dsn=mysql://shop:Ds1-planted-dsn@db --junit junit.xml";
    run(&project, "owner", night).exits(10);
    assert_eq!(project.read("closed.dat"), "closed planted by its mode\n");
    project.shell("cp -a $(ls -d ordeal-nightly/failures/* | head -1) failure; grep -q ORDEAL_SECRET_GITHUB_TOKEN failure/nodes/n1/log");

    // The owner needs neither the flags nor the variable again.
    run(&project, "owner", "ordeal replay failure --times 1 --json").exits(10).stdout_has(r#""same":1"#);
    run(&project, "owner", "ordeal shrink failure --budget 1m").exits(0);
    run(&project, "owner", "ordeal nightly merge ordeal-nightly --store merged --junit merged.xml").exits(10);
    let export = run(&project, "owner", "ordeal export failure -o bug").exits(0);
    assert!(!export.stderr.contains("not checked"), "{}", export.stderr);
    assert_no_secret_in(&project, "ordeal-nightly junit.xml ordeal-runs failure merged merged.xml bug");
    project.shell("test -z \"$(find owner/.local/state/ordeal/secrets -perm /077)\"");

    // A reader is told what is missing, and gets the failure after supplying it.
    let instructions = project.read("bug/README.md").replace('\\', "");
    for missing in
        ["variable password", "variable DB_PASS", "system/server.key", "system/closed.dat", "system/app.yaml"]
    {
        assert!(instructions.contains(missing), "{missing}: {instructions}");
    }
    run(&project, "reader", "bug/reproduce").exits(3).reports_error("DB_PASS");
    let supplied = "for name in $(sed -n 's/.*environment variable \\(.*\\) for.*/\\1/p' bug/README.md | tr -d '\\\\'); do export $name=Own-value-1; done; \
                    password=$(cat .typed) api_key=Pr1-planted-profile bug/reproduce";
    run(&project, "reader", supplied).exits(10);

    // The next night is on a new machine, which has only the results and its own flags.
    let next = run(&project, "next", &format!("{night} --json")).exits(10);
    assert!(
        next.stderr.contains("stored failure") && !next.stderr.contains("not replayed"),
        "{}",
        next.stderr
    );
    assert_no_secret_in(&project, "ordeal-nightly junit.xml");
}

#[test]
#[ignore = "long"]
fn no_secret_of_a_compose_file_reaches_a_night_or_an_export() {
    let Some(project) = Project::needing(&[]) else { return };
    project.shell("$EXAMPLES/make_image.py app.tar --cmd sleep --cmd 600; mkdir -p tests/main");
    project.write("compose.yaml", COMPOSE);
    project.write(
        "night.toml",
        "canary = []\n[[profile]]\nname = 'calm'\ntime = '1s'\nargs = ['--faults=none']\n",
    );
    project.write(
        ".env",
        "DB_PASSWORD=Do2-planted-dotenv\r\nSTRIPE='op2-planted-opaque'\r\nPLAIN=\"plain planted words\"\r\n",
    );
    project.write("app.vars", "SMTP=ef2-planted-env-file\nHOOK_URL=https://chat/hooks/Wh2-planted-hook\n");
    project.write("one.txt", "first planted file\n");
    project.write("two.txt", "second planted file\n");
    let expected = "postgres://shop:Do2-planted-dotenv@db/shop En2-planted-variable plain planted words";
    let driver = failing_if(&project, "$DATABASE_URL $API_TOKEN $(cat /run/secrets/from_variable)", expected);
    project.write("tests/main/singleton_driver_total", &driver);
    project.shell("chmod +x tests/main/*; chmod 644 one.txt two.txt");

    let night = "API_TOKEN=En2-planted-variable ordeal nightly --compose compose.yaml --config night.toml --budget 10m --jobs 1 \
                 --fail-fast --set GIVEN_PASSWORD=Gi2-planted-set --junit junit.xml";
    run(&project, "owner", night).exits(10);
    project.shell("cp -a $(ls -d ordeal-nightly/failures/* | head -1) failure; rm .env");
    let replayed = run(&project, "owner", "ordeal replay failure --times 1 --json").exits(10);
    replayed.stdout_has(r#""same":1"#).stderr_has("lacks variables that the run had");
    run(&project, "owner", "ordeal export failure -o bug").exits(0).stderr_has("system/two.txt was left out");
    assert_no_secret_in(&project, "ordeal-nightly junit.xml ordeal-runs failure bug");
}

#[test]
fn the_image_of_a_crash_test_lacks_its_secrets_and_is_rechecked_with_them() {
    let Some(project) = Project::without_images(&[Need::KernelNetwork, Need::SimulatedDisks]) else { return };
    project.write("server.key", "Ke3-planted-key\n");
    // The check accepts only a whole file, so it passes without a crash only on an exact image.
    let test = r#"API_TOKEN=Am3-planted-ambient ordeal crash-test --seed 1 --fail-fast \
        --setup 'printf "\0%s" "$API_TOKEN" | cat - "$ORDEAL_HERE/server.key" >data; cksum <data >sum; sync' \
        --run "PGPASSWORD=Cm3-planted-command env >&2; cp data old; rm data; cp old data" \
        --check 'cat data >&2; [ "$(cksum <data)" = "$(cat sum)" ]'"#;
    run(&project, "owner", test).exits(10);
    let recheck = "ordeal crash-test --recheck ordeal-runs/crash-tests/latest/failure-1";
    run(&project, "owner", recheck).exits(10);
    // The files with secrets are withheld, and whoever knows those gets them back.
    project.shell("test ! -e ordeal-runs/crash-tests/latest/failure-1/no-crash/disk/work/data");
    project.shell(
        "grep -qa Am3-planted-ambient owner/.local/state/ordeal/withheld/*/failure-1/no-crash/disk/work/data",
    );
    let known = "API_TOKEN=Am3-planted-ambient PGPASSWORD=Cm3-planted-command server_key=Ke3-planted-key";
    run(&project, "colleague", &format!("{known} {recheck}")).exits(10);
    let export = run(&project, "owner", "ordeal export ordeal-runs/crash-tests/latest -o bug").exits(0);
    export.stderr_has("files/server.key was left out").stderr_has("API_TOKEN").stderr_has("PGPASSWORD");
    assert_no_secret_in(&project, "ordeal-runs bug");
    run(&project, "reader", "bug/reproduce").exits(3).reports_error("PGPASSWORD");
}

#[test]
fn a_credential_that_only_a_log_names_leaves_the_binary_files_of_an_export() {
    let Some(project) = Project::without_images(&[Need::KernelNetwork, Need::SimulatedDisks]) else { return };
    project.shell("printf '\\377Bi4-planted-binary' >given.bin");
    let test = r#"ordeal crash-test --seed 1 --fail-fast \
        --setup 'printf "\0Lo4-plan%s-logged" ted >data; cksum <data >sum' \
        --run 'for name in data "$ORDEAL_HERE/given.bin"; do echo password "= $(tail -c +2 "$name")"; done >&2
               cp data old; rm data; cp old data' \
        --check '[ "$(cksum <data)" = "$(cat sum)" ]' >/dev/null"#;
    run(&project, "owner", test).exits(10);
    run(&project, "owner", "ordeal export latest -o bug").exits(0).stderr_has("files/given.bin was left out");
    assert_no_secret_in(&project, "bug");
    run(&project, "owner", "bug/reproduce").exits(10);
}

#[test]
fn a_killed_test_stays_private_and_is_exported_without_its_secrets() {
    let Some(project) = Project::without_images(&[Need::KernelNetwork, Need::SimulatedDisks]) else { return };
    // Checks hang once there is a finding, which keeps the test from its end.
    let test = r#"API_TOKEN=Ki5-planted-killed ordeal crash-test --seed 1 --store s --time 10h --recovery-timeout 10h \
        --setup 'echo 0 >f; echo $API_TOKEN >token' \
        --run 'for n in $(seq 50); do rm f; echo $n >f; mkdir $n; done' \
        --check 'test -e "$ORDEAL_HERE"/s/crash-tests/latest/failure-1/state.json && sleep 600; test -s f' &
        until test -s s/crash-tests/latest/failure-1/state.json; do kill -0 $! || exit 1; sleep 0.05; done
        kill -9 $!"#;
    run(&project, "owner", test).exits(0);
    project.shell("test $(stat -Lc %a s/crash-tests/latest) = 700");
    // The check would otherwise hang on the export too.
    project.shell("mv s/crash-tests/latest s/crash-tests/killed");
    run(&project, "owner", "ordeal export s/crash-tests/killed/failure-1 -o bug").exits(0);
    assert_no_secret_in(&project, "bug");
}

#[test]
fn a_password_that_is_an_everyday_word_damages_no_result() {
    let Some(project) = leaky_system() else { return };
    for word in ["findings", "leaky"] {
        let line = format!("ordeal run --system system.toml --set password={word} --faults none --time 1s");
        run(&project, "owner", &line).exits(0);
        run(&project, "reader", "ordeal show latest --json")
            .exits(0)
            .stdout_has(r#""findings":"#)
            .stdout_has("leaky");
    }
}

#[test]
fn the_commands_that_describe_a_system_or_refuse_it_print_no_secret() {
    let Some(project) = leaky_system() else { return };
    // `run` checks what they print.
    run(&project, "owner", "ordeal system list system.toml")
        .exits(0)
        .stdout_has("token=ORDEAL_SECRET_token_");
    run(&project, "owner", "ordeal system list system.toml --json").exits(0);
    run(&project, "owner", "ordeal run --system system.toml --set vendor=declaredplanted --dry-run").exits(0);
    run(&project, "owner", "ordeal nightly --system system.toml --config night.toml --dry-run").exits(0);
    run(&project, "owner", "ordeal run --system system.toml --set pasword=Ty9-planted-typo").exits(2);
    project.write("night.toml", &NIGHT.replace("api_key=Pr1-planted-profile", "vendor=profileplanted"));
    run(&project, "owner", "ordeal nightly --system system.toml --config night.toml --dry-run").exits(0);
}

#[test]
fn a_stored_run_with_the_secret_in_it_is_exported_without() {
    let Some(project) = leaky_system() else { return };
    let line = "ordeal run --system system.toml --set \"password=$(cat .typed)\" --set api_key=Pr1-planted-profile --faults none --time 1s";
    run(&project, "owner", line).exits(10);
    // Releases without masking stored the values themselves.
    project.shell("find ordeal-runs/latest/ -type f | xargs sed -i -E 's/ORDEAL_SECRET_api_key_[0-9]{12}/Pr1-planted-profile/g'");
    project.shell("grep -q Pr1-planted ordeal-runs/latest/nodes/n1/log");
    run(&project, "owner", "ordeal export latest -o bug").exits(0);
    assert_no_secret_in(&project, "bug");
}

/// Commit 96000fc has masked the files of one image in place. The other has copies, and version 1 of `withheld.json`.
#[test]
fn stored_images_without_their_secrets_are_rechecked() {
    let Some(project) = Project::without_images(&[Need::KernelNetwork, Need::SimulatedDisks]) else { return };
    project.shell(concat!(
        "tar -xJf ",
        env!("CARGO_MANIFEST_DIR"),
        "/tests/releases/withheld-1/tests.tar.xz"
    ));
    for test in ["in-place", "withheld"] {
        let recheck = format!("ordeal crash-test --recheck {test}/failure-1");
        run(&project, "reader", &recheck).exits(3).reports_error("API_TOKEN");
        run(&project, "reader", &format!("API_TOKEN=Fx9-planted-image {recheck}")).exits(10);
    }
    let shown = json(&run(&project, "reader", "ordeal show withheld --json").exits(0).stdout);
    assert!(
        shown["withheld"]["files"].as_array().unwrap().contains(&"failure-1/no-crash/disk/work/data".into()),
        "{shown}"
    );
}

#[test]
fn stored_placeholders_and_their_values_stay_readable() {
    let Some(project) = Project::without_images(&[Need::KernelNetwork]) else { return };
    project.write("system.toml", include_str!("../../releases/secrets-1/system.toml"));
    let line = "ordeal run --system system.toml --dry-run";
    run(&project, "owner", line).exits(3).reports_error("password");
    run(&project, "reader", &format!("{line} --set password=own")).exits(0);
    project.shell("mkdir -p owner/.local/state/ordeal/secrets");
    project.write(
        "owner/.local/state/ordeal/secrets/256755586931",
        include_str!("../../releases/secrets-1/256755586931"),
    );
    run(&project, "owner", line).exits(0);
}

/// A system without a client, whose one command fails.
fn failing_system(keys: &str) -> Option<Project> {
    let project = Project::without_images(&[Need::KernelNetwork])?;
    project
        .write("system.toml", &format!("name = 'plain'\nmax_nodes = 1\ncommands.dir = 'commands'\n{keys}"));
    project.shell("mkdir -p commands/main; printf '#!/bin/sh\nexit 1\n' | install /dev/stdin commands/main/singleton_driver_a");
    Some(project)
}

#[test]
fn a_private_file_counts_only_if_the_system_uses_it() {
    let process =
        "process = [{ command = ['sh', '-c', 'cat {{ here }}/used; echo unused-word7; exec sleep 600'] }]";
    let Some(project) = failing_system(process) else { return };
    project.shell("echo Us6-planted-used >used; echo unused-word7 >nohup.out; chmod 600 used nohup.out");
    run(&project, "owner", "ordeal run --system system.toml --faults none --time 1s").exits(10);
    assert_no_secret_in(&project, "ordeal-runs");
    assert!(project.read("ordeal-runs/latest/nodes/n1/log").contains("unused-word7"));
}

#[test]
fn a_value_that_a_node_prints_before_it_is_captured_leaves_its_log() {
    let keys = r#"
ready.log = "made up"
process = [{ command = ["sh", "-c", "echo made up early${$:+plan}ted | tee key; exec sleep 600"] }]
setup = [{ command = ["cat", "{{ dir }}/key"], expect = 'made up (?<key>\w+)' }]
"#;
    let Some(project) = failing_system(keys) else { return };
    run(&project, "owner", "ordeal run --system system.toml --faults none --time 1s --memory memory.json")
        .exits(10);
    assert_no_secret_in(&project, "ordeal-runs memory.json");
    run(&project, "owner", "ordeal show latest -v").exits(0).stdout_has("1 file with secrets, moved to");

    // A home that cannot be written costs no evidence.
    let line = "mkdir tmp; TMPDIR=$PWD/tmp XDG_STATE_HOME=/proc/none ordeal run --system system.toml --faults none --time 1s";
    run(&project, "owner", line).exits(10);
    assert_no_secret_in(&project, "ordeal-runs");
    project.shell("grep -q earlyplanted tmp/*/nodes/n1/data/key; test $(stat -c %a tmp/*) = 700");
}

#[test]
#[ignore = "long"]
fn a_night_withholds_the_data_of_a_run_that_it_has_killed() {
    let keys = r#"
process = [{ command = ["sleep", "600"] }]
init = [{ command = ["sh", "-c", "echo Hu7-${$:+plan}ted | tee key"], expect = '(?<key>\S+)' }]
setup = [{ command = ["sleep", "600"] }]
start_timeout = "10m"
"#;
    let Some(project) = failing_system(keys) else { return };
    project.write(
        "night.toml",
        "canary = []\ntimeout = '10s'\n[[profile]]\nname = 'calm'\ntime = '1s'\nargs = ['--faults=none']\n",
    );
    let night = "ordeal nightly --system system.toml --config night.toml --budget 1h --jobs 1 --fail-fast";
    run(&project, "owner", night).stderr_has("hung");
    assert_no_secret_in(&project, "ordeal-nightly");
    project.shell("test $(stat -c %a ordeal-nightly/failures/*-1) = 755");
    project.shell("grep -q Hu7-planted owner/.local/state/ordeal/withheld/*/nodes/n1/data/key");
    project.shell("test -f owner/.local/state/ordeal/withheld/*.result/withheld.json");
}

/// The checker and the model fail unless they get the real password.
#[test]
#[ignore = "long"]
fn the_programs_that_check_a_history_see_the_values_that_its_clients_saw() {
    let Some(project) = Project::without_images(&[Need::KernelNetwork, Need::Program("python3")]) else {
        return;
    };
    project.write("programs.py", include_str!("../../cases/login_programs.py"));
    for kind in ["checker", "model"] {
        let command = |role: &str| format!("['python3', '-u', '{{{{ here }}}}/programs.py', '{role}']");
        let system = format!(
            "name = 'login'\nworkloads = ['login']\nmax_nodes = 1\nfails_over = false\nports.client = 1\nready.command = ['true']\nprocess = [{{ command = ['sleep', '600'] }}]\n\
             client.command = {}\n[workload.login]\ngenerator = {}\n{kind} = {}\n",
            command("client"),
            command("generator"),
            command(kind)
        );
        project.write("system.toml", &system);
        let line = "PASSWORD='Lg8-planted\"' PIN=73916482054 ordeal run --system system.toml --workload login --faults none --time 1s";
        run(&project, "owner", line).exits(0);
        assert_no_secret_in(&project, "ordeal-runs");
        project.shell("! grep -r 73916482054 ordeal-runs");
    }
}
