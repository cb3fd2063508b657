//! Images and compose files, without root's privileges. The images are built from installed Debian packages.

use std::fs::{self, Permissions};
use std::net::TcpStream;
use std::ops::Deref;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};

use serde_json::Value;
use test_support::{Need, require};

use crate::support::example::Example;
use crate::{ChildGuard, CommandOutput, ORDEAL, execute, json, wait_until};

const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/compose");
const OVERLAY: &str = "unshare -rm sh -c 'mount -t tmpfs t /mnt && cd /mnt && mkdir a b c d && \
                       mount -t overlay -o lowerdir=a,upperdir=b,workdir=c,userxattr o d'";
/// The needs of building and running an image.
pub(crate) const IMAGES: [Need<'_>; 4] =
    [Need::KernelNetwork, Need::PidNamespace, Need::Command(OVERLAY), Need::Program("dpkg-query")];
const REGISTRY: [Need<'_>; 2] = [Need::Program("docker-registry"), Need::Program("skopeo")];

/// A directory that any user can write, with a copy of the binary.
pub(crate) struct Project(Example);

impl Deref for Project {
    type Target = Example;

    fn deref(&self) -> &Example {
        &self.0
    }
}

/// How a test that runs as root gives up its privileges.
#[derive(Clone, Copy)]
pub(crate) enum User {
    Ordinary,
    /// In a user namespace with one id. `/dev/fuse` may be closed to an ordinary user.
    OneId,
}

impl Project {
    pub(crate) fn needing(needs: &[Need<'_>]) -> Option<Project> {
        Project::without_images(&[&IMAGES, needs].concat())
    }

    pub(crate) fn without_images(needs: &[Need<'_>]) -> Option<Project> {
        require(needs).then(|| {
            let project = Project(Example::empty());
            fs::copy(ORDEAL, project.path("ordeal")).unwrap();
            fs::set_permissions(project.root(), Permissions::from_mode(0o777)).unwrap();
            project
        })
    }

    /// Runs a shell command, in which `$EXAMPLES` is the directory of the examples.
    pub(crate) fn shell(&self, script: &str) {
        execute(Command::new("sh").args(["-ec", script]).env("EXAMPLES", EXAMPLES).current_dir(self.root()))
            .exits(0);
    }

    pub(crate) fn run(&self, user: User, line: &str) -> CommandOutput {
        let (prefix, home) = match user {
            _ if !nix::unistd::geteuid().is_root() => ("", "own"),
            User::Ordinary => ("setpriv --reuid 65534 --regid 65534 --clear-groups", "ordinary"),
            User::OneId => ("unshare --map-user=1000 --map-group=1000", "one-id"),
        };
        let home = self.path(home);
        let mut command = Command::new("env");
        command
            .args(prefix.split_whitespace())
            .arg("./ordeal")
            .args(line.split(' '))
            .current_dir(self.root());
        // Neither the caller's variables nor its Docker may reach the test.
        command
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap())
            .env("DOCKER_HOST", "unix:///nonexistent");
        execute(
            command.env("HOME", &home).env("XDG_RUNTIME_DIR", &home).env("ORDEAL_STORE", home.join("runs")),
        )
    }

    /// Pushes `archive` to a new registry on loopback, with a manifest in this format. Returns that, and the image's reference.
    fn push(&self, archive: &str, format: &str) -> (ChildGuard, String) {
        let address = test_support::reserved_listener().local_addr().unwrap();
        let storage =
            "storage: {filesystem: {rootdirectory: registry}}\ncompatibility: {schema1: {enabled: true}}";
        self.write("registry.yml", &format!("version: 0.1\n{storage}\nhttp: {{addr: '{address}'}}\n"));
        let mut command = Command::new("docker-registry");
        command
            .args(["serve", "registry.yml"])
            .current_dir(self.root())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        let (registry, reference) = (ChildGuard(command.spawn().unwrap()), format!("{address}/test:1"));
        wait_until("the registry listens", || TcpStream::connect(address).is_ok());
        self.shell(&format!(
            "skopeo copy --format {format} --dest-tls-verify=false docker-archive:{archive} docker://{reference}"
        ));
        self.shell(&format!("rm {archive}"));
        (registry, reference)
    }
}

#[track_caller]
pub(crate) fn assert_verified(summary: &Value, kinds: &[&str]) {
    let faults = summary["faults"].as_array().unwrap();
    for kind in kinds {
        assert!(faults.iter().any(|it| it["kind"] == *kind && it["verified"] != 0), "no {kind}: {faults:?}");
    }
    assert!(summary["operations"]["completed"].as_u64() > Some(100), "{summary}");
}

/// Each job checks its own surroundings, and fails the start if they are wrong. The health check needs a default route.
#[test]
fn containers_get_the_settings_of_their_image_and_their_service() {
    let Some(project) = Project::needing(&[Need::Program("gosu")]) else { return };
    project.shell(
        "mkdir seed; echo original >seed/file; echo FROM_FILE=1 >vars; $EXAMPLES/make_image.py app.tar --package gosu \
         --account db --env A=image --env B=image --volume /data --entrypoint sh --entrypoint=-exc --cmd 'sleep 600'",
    );
    project.write(
        "compose.yaml",
        r#"
x-job: &job {image: "docker-archive:app.tar", x-ordeal: {once: true}}
services:
  idle:
    image: docker-archive:app.tar
    deploy: {replicas: 2}
    healthcheck: {test: cut -f2 /proc/net/route | while read to; do test $$to != 00000000 || exit 9; done; test $$? = 9}
  root:
    <<: *job
    hostname: first
    environment: {B: "${B:-unset}"}
    env_file: vars
    volumes: ["./seed:/seed", "./vars:/vars:ro", "shared:/shared"]
    command:
      - |
        test "$$A $$B $$FROM_FILE $$(id -u) $$(uname -n) $$PWD" = "image given 1 0 first /"
        test ! -e /etc/debian_version; if echo >/vars; then exit 1; fi
        echo changed >/seed/file; echo note >/shared/note; chown -R db:db /data
        gosu db sh -ec 'test "$$(id -un) $$(stat -c %U /data)" = "db db"; touch /data/file'
  user:
    <<: *job
    user: db
    working_dir: /new
    volumes: ["shared:/in"]
    depends_on: {root: {condition: service_completed_successfully}, idle: {condition: service_healthy}}
    entrypoint: [sh, -exc, 'test "$$(id -un) $$PWD $$(cat /in/note) $$#" = "db /new note 0"; test -z "$$FROM_FILE"']
volumes: {shared: }
"#,
    );
    let output = project.run(User::Ordinary, "system check --compose compose.yaml --set B=given").exits(0);
    assert!(output.stdout.contains("idle: n1 (idle-1) n2 (idle-2)"), "{}", output.stdout);
    output.stderr_has("unpacking layer 2 of 2");
    assert_eq!(project.read("seed/file"), "original\n");

    let output = project.run(User::Ordinary, "system check --compose compose.yaml").exits(13);
    let text = output.stdout + &output.stderr;
    assert!(text.contains("the job first failed") && text.contains("image unset 1"), "{text}");
    assert!(!text.contains("unpacking"), "{text}");
}

/// The job succeeds only after the health check has run, in the image's shell.
#[test]
#[ignore = "long"]
fn a_power_loss_proves_nothing_about_data_outside_the_volumes() {
    let Some(project) = Project::needing(&[Need::SimulatedDisks]) else { return };
    project.shell(
        r"$EXAMPLES/make_image.py app.tar; mkdir -p tests/main
        printf '#!/bin/sh\nsleep 0.1\n' >tests/main/parallel_driver_wait; chmod +x tests/main/*",
    );
    project.write(
        "compose.yaml",
        r#"
services:
  app:
    image: docker-archive:app.tar
    command: [sh, -c, 'cat ${STATE}; while echo 1 | tee -a ${STATE} /trace >/data/wal; do sleep 0.02; done']
    volumes: ["data:/data"]
  client:
    image: docker-archive:app.tar
    command: [sleep, "600"]
    volumes: ["./tests:/opt/antithesis/test/v1:ro"]
volumes: {data: {}}
"#,
    );
    project.write("faults", "set time 3s\n2 power n1 for 0.1\n");
    let run = |state: &str| {
        project.run(User::OneId, &format!("run --compose compose.yaml --schedule faults --set STATE={state}"))
    };
    run("/state").exits(11).stdout_has("a node read /state");
    run("/data/state").exits(0);
}

#[test]
#[ignore = "long"]
fn a_pulled_image_keeps_the_settings_that_only_docker_has() {
    let Some(project) = Project::needing(&REGISTRY) else { return };
    project.shell(
        r#"$EXAMPLES/make_image.py plain.tar; mkdir image; cd image; tar -xf ../plain.tar; config=$(echo ?????????*.json)
           settings='"Healthcheck": {"Test": ["CMD-SHELL", "touch /state/$NAME"]}, "Shell": ["env", "NAME=up", "sh", "-c"]'
           sed -i "s|\"User\"|$settings, &|; s|\"os\"|\"history\": [{}, {}], &|" $config
           sed -i "s|$config|config.json|" manifest.json; mv $config config.json"#,
    );
    project.write(
        "compose.yaml",
        r"
services:
  db: {image: $IMAGE, command: sleep 600, volumes: ['state:/state']}
  job:
    image: $IMAGE
    command: test -e /state/up
    volumes: ['state:/state']
    depends_on: {db: {condition: service_healthy}}
    x-ordeal: {once: true}
volumes: {state: }
",
    );
    for format in ["v2s2", "v2s1"] {
        project.shell("cd image; tar -cf ../app.tar *");
        let (_registry, image) = project.push("app.tar", format);
        let line = format!("system check --compose compose.yaml --set IMAGE={image}");
        project.run(User::Ordinary, &line).exits(0).stderr_has("with skopeo");
    }
}

#[test]
#[ignore = "long"]
fn an_upgrade_replaces_images_and_a_shared_volume_gets_no_disk_faults() {
    let Some(project) = Project::needing(&[Need::Command("test -x \"$ORDEAL_CONTROL_ETCD\"")]) else {
        return;
    };
    project.shell(
        "for version in old new; do echo running $version >version
           $EXAMPLES/make_image.py $version.tar --file $ORDEAL_CONTROL_ETCD:/bin/etcd --file version:/version; done",
    );
    project.write(
        "compose.yaml",
        r"
services:
  etcd:
    image: $IMAGE
    deploy: {replicas: 3}
    volumes: ['shared:/data']
    entrypoint: [sh, -c]
    command:
      - cat /version; exec etcd --name $$HOSTNAME --data-dir /data/$$HOSTNAME --election-timeout 200
        --heartbeat-interval 20 --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://$$HOSTNAME:2379
        --listen-peer-urls http://0.0.0.0:2380 --initial-advertise-peer-urls http://$$HOSTNAME:2380
        --initial-cluster etcd-1=http://etcd-1:2380,etcd-2=http://etcd-2:2380,etcd-3=http://etcd-3:2380
volumes: {shared: }
x-ordeal: {client: {builtin: etcd}, workloads: [register], ports: {client: 2379}, defaults: {rate: 200}}
",
    );
    let images = "--set IMAGE=docker-archive:new.tar --upgrade-from IMAGE=docker-archive:old.tar";
    let line = format!(
        "run --compose compose.yaml {images} --faults kill,power --failover 300ms --time 6s --seed 1 --json"
    );
    let output = project.run(User::OneId, &line).exits(0).stderr_has("gets no power or disk faults");
    assert!(!json(&output.stdout)["weak"].to_string().contains("power"), "{}", output.stdout);
    let logs = project.run(User::OneId, "logs latest").exits(0).stdout;
    for node in ["etcd-1", "etcd-2", "etcd-3"] {
        let starts = Vec::from_iter(
            logs.lines().filter_map(|line| Some(line.split_once(&format!("{node}  running "))?.1)),
        );
        assert_eq!((starts.first(), starts.last()), (Some(&"old"), Some(&"new")), "{node}: {starts:?}");
    }
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn etcd_containers_pass_and_fail_without_syncs() {
        let needs =
            [Need::SimulatedDisks, Need::PacketFaults, Need::Command("test -x \"$ORDEAL_CONTROL_ETCD\"")];
        let Some(project) = Project::needing(&[&needs[..], &REGISTRY].concat()) else { return };
        project.shell("cp $EXAMPLES/etcd/compose.yaml .");
        project.shell("$EXAMPLES/make_image.py etcd.tar --file $ORDEAL_CONTROL_ETCD:/usr/local/bin/etcd");
        let (_registry, image) = project.push("etcd.tar", "v2s2");
        let run = |user, flags: &str| {
            project
                .run(user, &format!("run --compose compose.yaml --set IMAGE={image} --json --seed 1 {flags}"))
        };

        let output = run(
            User::Ordinary,
            "--strategy uniform --faults kill,pause,partition,packets,resources --time 7s",
        );
        let summary = json(&output.exits(0).stderr_has("with skopeo").stdout);
        assert_verified(&summary, &["kill", "pause", "partition", "packets", "resources"]);
        // A node that restarts after a power loss makes no syncs for a while, so the power loss comes last.
        project.write(
        "faults",
        "set time 7s\n1 disk leader fails 1 for 0\n3 disk n2 slow 20 for 1\n5 on answer 101: power all for 0\n",
    );
        assert_verified(&json(&run(User::OneId, "--schedule faults").exits(0).stdout), &["power", "disk"]);
        run(User::OneId, "--set NO_FSYNC=true --faults none --time 2s").exits(10);

        project.run(User::OneId, "export latest -o bug").exits(0);
        assert!(project.read("bug/README.md").contains("survives a power loss"));
        project.shell("grep -rq 'sha256:[0-9a-f]\\{64\\}' bug");
    }

    #[test]
    #[ignore = "long"]
    fn postgres_drops_its_privileges_with_gosu() {
        let needs = [
            Need::SimulatedDisks,
            Need::Program("gosu"),
            Need::Command("ls /usr/lib/postgresql/*/bin/initdb"),
        ];
        let Some(project) = Project::needing(&[&needs[..], &REGISTRY].concat()) else { return };
        project.shell(
        "cp $EXAMPLES/postgres/* .; version=$(ls /usr/lib/postgresql | tail -1); $EXAMPLES/make_image.py postgres.tar \
             --package postgresql-$version --package postgresql-client-$version --package gosu --account postgres \
             --file entrypoint.sh:/entrypoint.sh --entrypoint /entrypoint.sh --env PGDATA=/var/lib/postgresql/data \
             --volume /var/lib/postgresql",
    );
        let (_registry, image) = project.push("postgres.tar", "oci");
        let target = format!("--compose compose.yaml --set IMAGE={image}");
        project.run(User::Ordinary, &format!("system check {target}")).exits(0);
        let line = format!("run {target} --nemesis power-after-ack,crash-leader --time auto --seed 1 --json");
        assert_verified(&json(&project.run(User::OneId, &line).exits(0).stdout), &["power"]);
    }
}
