//! How compose projects are found and read: their other files, their limits, and what reaches a container.
//!
//! No test has Docker on its `PATH`. Scripts stand in for it, and `.ci/slow compose` uses the real Docker Compose.

use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;

use super::containers::{Project, User};
use crate::support::example::Example;
use crate::{CommandOutput, execute, json, ordeal};

const ONE_SERVICE: &str = "services: {db: {image: store}}";

/// A directory with the project `shop`, and with `bin`, which is the whole `PATH`.
struct Shop {
    dir: Example,
}

impl Shop {
    fn with(files: &[(&str, &str)]) -> Shop {
        let shop = Shop { dir: Example::empty() };
        for (name, text) in files {
            shop.dir.write(&format!("shop/{name}"), text);
        }
        fs::create_dir(shop.dir.path("bin")).unwrap();
        shop
    }

    fn install(&self, program: &str, script: &str) {
        self.dir.write_program(&format!("bin/{program}"), &format!("#!/bin/sh\n{script}\n"));
    }

    fn command(&self, line: &str) -> Command {
        let mut command = ordeal(line.split(' '));
        command.env_clear().env("PATH", self.dir.path("bin")).env("HOME", self.dir.root());
        command.current_dir(self.dir.root());
        command
    }

    fn run(&self, line: &str) -> CommandOutput {
        execute(&mut self.command(line))
    }

    /// Returns the lines about the roles of a project that must be accepted.
    #[track_caller]
    fn roles(&self, name: &str) -> String {
        json(&self.run(&format!("system list {name} --json")).exits(0).stdout)["systems"][0]["roles"]
            .to_string()
    }
}

#[test]
fn what_needs_merging_is_refused_by_name_without_docker_compose() {
    let extends = "services: {a: {image: a}, b: {extends: a}}";
    for (files, expected) in [
        (&[("compose.yaml", ONE_SERVICE), ("compose.override.yaml", "")][..], "compose.override.yaml"),
        (
            &[("docker-compose.yml", ONE_SERVICE), ("docker-compose.override.yml", "")],
            "docker-compose.override.yml",
        ),
        (
            &[("a.yaml", ONE_SERVICE), ("b.yaml", ""), (".env", "COMPOSE_FILE=a.yaml:b.yaml")],
            "b.yaml from COMPOSE_FILE",
        ),
        (&[("compose.yaml", extends)], "services.b: `extends`"),
        (&[("compose.yaml", "include: [other.yaml]")], "`include`"),
        (&[("compose.yaml", "services: {a: {image: a, ports: !reset []}}")], "`!reset`"),
        (&[("compose.yaml", "services: {a: {image: a}}\n---\nservices: {}")], "a second YAML document"),
    ] {
        let shop = Shop::with(files);
        // The client of Docker, without the plugin.
        shop.install("docker", "exit 1");
        shop.run("system list shop").exits(3).reports_error(expected).stderr_has("docker compose config");
    }
    let inactive = "include: []\nservices: {db: {image: a}, b: {extends: db, profiles: [debug]}}";
    assert!(Shop::with(&[("compose.yaml", inactive)]).roles("shop").contains("db"));
}

#[test]
fn docker_compose_merges_a_project_with_the_variables_of_set() {
    let shop = Shop::with(&[("compose.yaml", ONE_SERVICE), ("compose.override.yaml", "")]);
    let script = r#"
        case "$* in ${PWD##*/}" in version*) exit 0 ;; "config in shop") ;; *) exit 1 ;; esac
        printf '%s\n' 'level=warning msg="The \"MODE\" variable is not set. Defaulting to a blank string."' >&2
        echo "services: {witness: {image: 'docker-archive:\$\$a-$TAG.tar'}}""#;
    shop.install("docker-compose", script);
    assert!(shop.roles("shop").contains("witness"));
    shop.run("run --compose shop --set TAG=7").exits(13).stderr_has("$a-7.tar").stderr_has("empty: MODE");
    shop.run("run --compose shop --set TGA=7").exits(2).reports_error("unknown parameter");

    // A current version also prints JSON, which is exact but lacks the extensions of services.
    let script = r#"
        case "$*" in
        *json) echo '{"services": {"db": {"image": "store", "hostname": "exact", "command": null}}}' ;;
        *) echo 'services: {db: {image: store, x-ordeal: {role: primary}}}' ;;
        esac"#;
    shop.install("docker-compose", script);
    assert_eq!(shop.roles("shop"), r#"["primary: n1 (exact)"]"#);

    // The plugin comes first, and its errors reach the user as text.
    shop.install(
        "docker",
        r#"test "$*" = "compose version" || { printf 'no such \033[2Jservice' >&2; exit 1; }"#,
    );
    let output =
        shop.run("system list shop").exits(3).reports_error("`docker compose config`").stderr_has("no such");
    assert!(!output.stderr.contains('\x1b'));
}

#[test]
fn a_project_has_the_files_that_docker_would_use() {
    let replicas = "services: {db: {image: store, scale: '${MEMBERS:-1}'}}";
    let shop = Shop::with(&[
        ("base.yaml", replicas),
        (".env", "MEMBERS=2\nCOMPOSE_FILE=base.yaml"),
        ("compose.yaml", "services: {other: {image: store}}"),
        ("compose.override.yaml", ""),
        ("staging/.env", "MEMBERS=3"),
        ("four.env", "MEMBERS=4"),
    ]);
    symlink("../base.yaml", shop.dir.path("shop/staging/compose.yaml")).unwrap();
    for (name, last) in [("shop", "db-2"), ("shop/staging", "db-3"), ("shop/staging/compose.yaml", "db-3")] {
        assert!(shop.roles(name).contains(&format!("({last})\"")), "{name}: {}", shop.roles(name));
    }
    let output =
        execute(shop.command("system list shop/base.yaml").env("COMPOSE_ENV_FILES", "shop/four.env"));
    assert!(output.exits(0).stdout.contains("db-4"));
    execute(shop.command("system list shop").env("COMPOSE_FILE", "absent.yaml"))
        .exits(3)
        .reports_error("absent.yaml");

    // As with `docker compose -f`, neither COMPOSE_FILE nor an override applies to a file that is named.
    let output =
        shop.run("system list shop/compose.yaml").exits(0).stderr_has("compose.override.yaml is not applied");
    assert!(output.stdout.contains("other"), "{}", output.stdout);
}

#[test]
fn docker_saves_one_image_by_its_id_and_not_all_tags_of_a_name() {
    for service in ["{image: cache}", "{build: .}"] {
        let shop = Shop::with(&[("compose.yaml", &format!("services: {{web: {service}}}"))]);
        shop.install(
            "docker",
            r#"case $1 in image) echo sha256:1234 ;; *) echo "$1 of $4" >&2; exit 1 ;; esac"#,
        );
        shop.run("run --compose shop").exits(13).stderr_has("save of sha256:1234");
    }
}

#[test]
fn a_built_image_comes_from_the_local_engine_or_an_archive_and_never_from_a_registry() {
    let shop = Shop::with(&[("compose.yaml", "services: {web: {build: .}}")]);
    for program in ["docker", "skopeo"] {
        shop.install(program, &format!("echo {program} \"$@\" >>\"$HOME/calls\"; exit 1"));
    }
    shop.run("run --compose shop").exits(13).reports_error("shop-web").stderr_has("docker compose build");
    shop.run("run --compose shop --set web.image=docker-archive:web.tar")
        .exits(13)
        .reports_error("shop/web.tar");
    let calls = fs::read_to_string(shop.dir.path("calls")).unwrap();
    assert_eq!(calls, "docker image inspect --format {{.Id}} shop-web\n");
}

#[test]
fn a_small_project_that_expands_without_end_is_refused() {
    let repeat = |count: usize, line: &dyn Fn(usize) -> String| String::from_iter((0..count).map(line));
    let service = |keys: String| format!("services:\n  a:\n    image: a\n{keys}");
    let large = "x".repeat(500_000);
    let laughs = repeat(30, &|level| format!("x-{0}: &a{0} [*a{level}, *a{level}]\n", level + 1));
    let uses = |form: &str| service(format!("    command: [{}]", format!("'{form}',").repeat(5_000)));
    for (text, expected) in [
        (uses("$LARGE"), "over 4 MiB"),
        (uses("${LARGE:+a}"), "over 4 MiB"),
        (uses("a") + "\n    scale: 15", "over 50000"),
        (
            service(format!("    expose: [{}]", repeat(501, &|index| format!("{},", index + 1)))),
            "over 500 ports",
        ),
        (service(format!("    env_file: [{}]", ".env,".repeat(5_000))), "over 4 MiB"),
        (format!("x-0: &a0 {large}\n{laughs}"), "aliases expanded"),
        (format!("x-0: &a0 a\n{laughs}"), "aliases expanded"),
        (
            format!("services:\n{}", repeat(101, &|index| format!("  s{index}: {{image: a}}\n"))),
            "over 100 active",
        ),
        (
            service(format!("    volumes: [{}]", repeat(2_001, &|index| format!("/v{index},")))),
            "over 2000 volumes",
        ),
    ] {
        let shop = Shop::with(&[("compose.yaml", &text), (".env", &format!("LARGE={large}"))]);
        shop.run("system list shop").exits(3).reports_error(expected);
    }
}

/// The job checks its own surroundings, and fails the start if they are wrong.
#[test]
fn a_container_gets_what_docker_would_give_it_and_a_run_warns_once() {
    let Some(project) = Project::needing(&[]) else { return };
    project.shell(
        "echo seed >seed; $EXAMPLES/make_image.py app.tar --env KEPT=image --env GONE=image --user 1234 --workdir /srv \
         --file seed:/copied/seed --file seed:/empty/seed --cmd sleep --cmd 600",
    );
    project.write(".env", "API_TOKEN=hunter22\n");
    project.write(
        "compose.yaml",
        r#"
services:
  idle:
    build: .
    command: sleep 600 > /var/log/idle.log
    cap_add: [NET_RAW]
    configs: [{source: check, target: /etc/unused}]
  job:
    build: .
    x-ordeal: {once: true, image: "docker-archive:app.tar"}
    user: ${RUN_AS:-}
    working_dir: ${RUN_IN}
    environment: [GONE]
    volumes: ["copied:/copied", "empty:/empty:nocopy", "./absent:/absent:ro,rslave"]
    configs: [{source: check, target: /bin/check, mode: 0555}]
    secrets: [token]
    command: check
volumes: {copied: , empty: }
secrets: {token: {environment: API_TOKEN}}
configs:
  check:
    content: |
      #!/bin/sh -ex
      test "$$(id -u) $$PWD $$KEPT $${GONE-unset} $$(cat /run/secrets/token)" = "1234 /srv image unset hunter22"
      test "$$(ls /copied)|$$(ls /empty)|$$(ls /absent)|{{ ip }}" = 'seed|||{{'' ip }}'
      test -d /absent
      if touch /absent/file || echo >>/run/secrets/token; then exit 1; fi
"#,
    );
    let output = project
        .run(User::Ordinary, "system check --compose . --set idle.image=docker-archive:app.tar")
        .exits(0);
    for expected in
        ["empty: RUN_IN", "drop \"> /var/log/idle.log\"", "./absent does not exist", "no effect: NET_RAW"]
    {
        assert_eq!(output.stderr.matches(expected).count(), 1, "{expected}: {}", output.stderr);
    }
    assert!(!project.path("absent").exists());
}

#[test]
fn an_export_has_the_text_of_a_config_but_not_that_of_a_secret() {
    let Some(project) = Project::needing(&[]) else { return };
    project.shell("$EXAMPLES/make_image.py app.tar --cmd sleep --cmd 600; mkdir -p tests/main");
    project.shell("printf '#!/bin/sh\\nexit 1\\n' | install /dev/stdin tests/main/singleton_driver_fail");
    project.write(".env", "KEY=hunter22\n");
    project.write(
        "compose.yaml",
        r#"
services:
  app: {image: "docker-archive:app.tar", volumes: ["./tests:/opt/antithesis/test/v1:ro"], configs: [mode], secrets: [key]}
configs: {mode: {content: sync=never}}
secrets: {key: {environment: KEY}}
"#,
    );
    project.run(User::Ordinary, "run --compose . --faults none --time 5s").exits(10);
    project.run(User::Ordinary, "export -o bug").exits(0);
    project.shell("grep -q sync=never bug/system/system.toml && ! grep -r hunter22 bug");
}
