//! Writes a random compose project, with the forms of each key that people use and texts that are hard to quote.
//!
//! It leaves out what `docs/containers.md` lists as read differently, and the keys that Ordeal refuses.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;
use serde_json::{Map, Value, json};

/// No two differ only in a number, so each is a role of its own.
const SERVICES: [&str; 4] = ["api", "db", "my_cache", "work-er"];
const NAMES: [&str; 5] = ["VAR_A", "VAR_B", "VAR_C", "var_d", "_VAR"];
const PLAIN: [&str; 16] =
    ["a", "b-c", "0", "12", "/p/q", "k=v", "x:y", "é", " ", "  ", "#", " #", "%", ",", "{{ t }}", "{% t"];
const IN_COMMANDS: [&str; 26] = [
    " ",
    " ",
    " ",
    " --flag",
    "\t",
    "\n",
    "'a b'",
    "\"a b\"",
    "''",
    "\"\"",
    r#""a\"b""#,
    r#""a\qb\n""#,
    r"'a\'",
    r"\ ",
    r"\\",
    r"\t",
    r"\;",
    "'a;b'",
    "\"a|b>c\"",
    "$$(a 'b c')",
    r"`a \b`",
    "\"(a)\"",
    " && b",
    ";",
    " 2>&1",
    " >log",
];
const IN_QUOTES: [&str; 12] =
    [r"\n", r"\t", r"\\", r"\$", r"\q", r"\a", r"\0101", r"\0", "\\\"", r"\'", "\n", "$$"];

pub struct Project {
    pub dir: PathBuf,
    /// Ordeal gets these with `--set`, and Docker in its environment.
    pub assigned: BTreeMap<String, String>,
    /// Whether Ordeal needs Docker to read it.
    pub is_merged: bool,
}

struct Generator(Pcg64Mcg);

pub fn project(seed: u64, root: &Path) -> Project {
    let mut random = Generator(Pcg64Mcg::seed_from_u64(seed));
    let dir = root.join(random.pick(&["shop", "My Shop.v2", "_x-1"]));
    let write = |name: &str, text: &str| fs::write(dir.join(name), text).unwrap();
    fs::create_dir_all(dir.join("sub")).unwrap();
    for name in ["one.env", "sub/two.env", "sub/.env"] {
        write(name, &random.env_file(if name.ends_with("/.env") { 1 } else { 0 }));
    }
    write("raw.env", &format!("# a\n VAR_A={}\r\nVAR_B\nRAW=\"{}\" \n", random.plain(), random.template(0)));

    let mut top = json!({
        "volumes": {"data": null, "logs": {"external": false}},
        "configs": {"inline": {"content": random.template(0)}, "stored": {"file": "one.env"}},
        "secrets": {"key": {"file": "./sub/two.env"}},
    });
    if random.one_in(3) {
        top["name"] = random.pick(&["named", "Na.med", "${VAR_NAME:-fallback}", "${VAR_NAME}"]).into();
    }
    for index in 0..SERVICES.len() {
        top["services"][SERVICES[index]] = random.service(index);
    }
    let mut settings = String::new();
    if random.one_in(2) {
        settings +=
            random.pick(&["COMPOSE_PROFILES=debug\n", "COMPOSE_PROFILES=x, tools\n", "COMPOSE_PROFILES=*\n"]);
    }
    if random.one_in(5) {
        settings += "COMPOSE_PROJECT_NAME=from-env\n";
    }
    let mut assigned = BTreeMap::new();
    if random.one_in(3) {
        assigned.insert("VAR_A".to_owned(), random.plain());
        top["services"]["api"]["image"] = "api:${VAR_A:+set}${VAR_A-unset}".into();
    }

    let mut name = random.pick(&["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"]);
    let other = json!({"services": {"api": random.service(0), "extra": random.service(0)}}).to_string();
    let mut is_merged = true;
    match random.0.random_range(0..20) {
        0 => write(random.pick(&["compose.override.yaml", "docker-compose.override.yml"]), &other),
        1 => {
            write("more.yaml", &other);
            settings += &format!("COMPOSE_FILE={name}:more.yaml\n");
        }
        2 => top["services"]["db"]["extends"] = json!({"service": "api"}),
        3 => {
            let extra = json!({"image": "extra", "command": random.command(), "env_file": "two.env", "volumes": [".:/sub"]});
            write("sub/part.yaml", &json!({"services": {"extra": extra}}).to_string());
            top["include"] = json!(["sub/part.yaml"]);
        }
        4 => {
            write(name, "not a compose file");
            name = "chosen.yaml";
            settings += "COMPOSE_FILE=chosen.yaml\n";
            is_merged = false;
        }
        _ => is_merged = false,
    }
    // Docker reads `.env` twice, and warns of variables in defaults whose second result it discards.
    write(".env", &(settings + &random.env_file(1)));
    let text = random.yaml(&top);
    if random.one_in(8) {
        write("sub/target.yaml", &text);
        symlink("sub/target.yaml", dir.join(name)).unwrap();
    } else {
        write(name, &text);
    }
    Project { dir, assigned, is_merged }
}

impl Generator {
    /// Writes the services in block style, and gives them some of their keys through anchors.
    fn yaml(&mut self, top: &Value) -> String {
        let mut anchors = String::new();
        let mut services = "services:\n".to_owned();
        for (name, keys) in top["services"].as_object().unwrap() {
            services += &format!("  {name}:\n");
            let mut shared = Map::new();
            for (key, value) in keys.as_object().unwrap() {
                if self.one_in(4) {
                    shared.insert(key.clone(), value.clone());
                } else {
                    services += &format!("    {key}: {value}\n");
                }
            }
            shared.entry("user").or_insert("shared".into());
            anchors += &format!("x-{name}: &{name} {}\n", Value::from(shared));
            services += &format!("    <<: *{name}\n");
        }
        let others = top.as_object().unwrap().iter().filter(|(key, _)| *key != "services");
        anchors + &services + &String::from_iter(others.map(|(key, value)| format!("{key}: {value}\n")))
    }

    /// The first service is always active, and each depends only on earlier ones.
    fn service(&mut self, index: usize) -> Value {
        let mut keys = match self.one_in(4) {
            true => json!({"build": self.choose(json!([".", {"context": "sub"}]))}),
            false => json!({"image": self.pick(&["app", "app:${VAR_TAG:-1.0}", "host:5000/a/b"])}),
        };
        let mut optional = vec![
            ("command", self.command()),
            ("entrypoint", self.command()),
            ("environment", self.environment()),
            ("env_file", self.env_files()),
            ("user", self.template(0).into()),
            ("working_dir", self.choose(json!(["/srv", "", "${VAR_DIR:-}"]))),
            ("hostname", self.choose(json!(["", "${VAR_HOST:-}"]))),
            ("volumes", self.volumes()),
            ("healthcheck", self.health_check()),
            (
                "ports",
                self.some(
                    json!([80, "8080:81", "127.0.0.1::82", "83/udp", "[::1]:84:84/tcp", {"target": 85}]),
                ),
            ),
            (
                "configs",
                self.some(
                    json!(["stored", "inline", {"source": "inline", "target": "/etc/a", "mode": "0755"}]),
                ),
            ),
            ("secrets", self.some(json!(["key", {"source": "key", "target": "other"}]))),
            ("cap_add", self.some(json!(["NET_RAW", "cap_sys_nice", "MKNOD"]))),
            ("privileged", self.boolean(false)),
        ];
        if index > 0 {
            let earlier = self.pick(&SERVICES[..index]);
            let condition = self.pick(&["service_started", "service_healthy"]);
            let dependency = json!({earlier: {"condition": condition, "required": self.boolean(false)}});
            optional.extend([
                ("depends_on", self.choose(json!([["api"], dependency]))),
                ("deploy", json!({"replicas": self.choose(json!([0, 2, "${VAR_COUNT:-3}"]))})),
                ("profiles", self.some(json!(["debug", "tools", "${VAR_PROFILE:-}"]))),
            ]);
        }
        for (key, value) in optional {
            if self.one_in(2) {
                keys[key] = value;
            }
        }
        keys
    }

    fn command(&mut self) -> Value {
        let mut line = "run".to_owned();
        for _ in 0..self.0.random_range(0..6) {
            line += &if self.one_in(3) { self.template(0) } else { self.pick(&IN_COMMANDS).to_owned() };
        }
        let words = json!(["run", self.template(0), self.pick(&IN_COMMANDS)]);
        self.choose(json!([line, line, line, words, "", [], null]))
    }

    fn environment(&mut self) -> Value {
        let mut map = Map::new();
        let mut list = Vec::new();
        for _ in 0..4 {
            let name = if self.one_in(8) { "COMPOSE_PROJECT_NAME" } else { self.pick(&NAMES) };
            let text = self.template(0);
            list.push(if self.one_in(4) { name.to_owned() } else { format!("{name}={text}") });
            map.insert(name.to_owned(), self.choose(json!([text, text, null, 7, -1.5, true, ""])));
        }
        list.sort();
        list.dedup();
        self.choose(json!([map, list]))
    }

    fn env_files(&mut self) -> Value {
        let absent = json!({"path": "absent.env", "required": self.boolean(false)});
        let several =
            self.some(json!(["one.env", "./sub/two.env", absent, {"path": "raw.env", "format": "raw"}]));
        self.choose(json!(["one.env", several, several]))
    }

    /// `depth` is that of its templates.
    fn env_file(&mut self, depth: usize) -> String {
        let end = self.pick(&["\n", "\n", "\r\n"]);
        let mut text = self.pick(&["", "", "\u{feff}"]).to_owned();
        for _ in 0..self.0.random_range(0..6) {
            let quoted = format!("{}{}{}", self.template(depth), self.pick(&IN_QUOTES), self.plain());
            let value = match self.0.random_range(0..4) {
                0 => format!("'{quoted}'"),
                1 => format!("\"{quoted}\""),
                _ => self.template(depth),
            };
            text += self.pick(&["", "", "", "  ", "export ", "export\t", "# a 'comment\n", "\n"]);
            text += self.pick(&NAMES);
            if !self.one_in(8) {
                text += self.pick(&["=", "=", "=", " = ", ": "]);
                text += &value;
                text += self.pick(&["", "", " ", " # a comment"]);
            }
            text += end;
        }
        text
    }

    fn volumes(&mut self) -> Value {
        let is_read_only = self.one_in(2);
        let read_only = self.boolean(is_read_only);
        self.some(json!([
            "/anonymous", "data:/data", "logs:/logs:ro,nocopy", "./sub:/sub/", "../up:/up:z", "./absent:/absent:ro,rslave",
            "~/home:/home:ro", ".:/all:cached", "/usr/share:/share:ro", "./one.env:/one.env:rw",
            {"type": "bind", "source": "sub", "target": "/long", "read_only": read_only},
            {"type": "volume", "source": "data", "target": "/named", "volume": {"nocopy": read_only}},
            {"type": "volume", "target": "/unnamed", "read_only": read_only},
            {"type": "tmpfs", "target": "/memory"},
        ]))
    }

    fn health_check(&mut self) -> Value {
        let line = format!("check {}", self.template(0));
        let test = self.choose(json!([line, ["CMD-SHELL", line], ["CMD", "check", line], ["NONE"], []]));
        let is_disabled = self.one_in(4);
        json!({
            "test": test,
            "disable": self.boolean(is_disabled),
            "interval": self.pick(&["1m30s", "500ms", "1.5s", "0s", "${VAR_INTERVAL:-2s}"]),
            "retries": self.choose(json!([3, "${VAR_RETRIES:-5}"])),
        })
    }

    /// Returns a text with variables. `depth` counts the defaults around it, and at 2 it has none.
    fn template(&mut self, depth: usize) -> String {
        let mut text = String::new();
        for _ in 0..self.0.random_range(0..4) {
            let name = if self.one_in(10) { "COMPOSE_PROJECT_NAME" } else { self.pick(&NAMES) };
            text += &match self.0.random_range(0..8) {
                0 if depth < 2 => format!("${name}/"),
                1 if depth < 2 => format!("${{{name}}}"),
                2 | 3 if depth < 2 => {
                    format!("${{{name}{}{}}}", self.pick(&["-", ":-", "+", ":+"]), self.template(depth + 1))
                }
                4 => self.pick(&["$$", "$$VAR_A", "$ ", "$1"]).to_owned(),
                // Docker miscounts braces within a default.
                _ if depth > 0 => self.plain().replace(['{', '}'], ""),
                _ => self.plain(),
            };
        }
        text
    }

    fn plain(&mut self) -> String {
        self.pick(&PLAIN).to_owned()
    }

    fn boolean(&mut self, value: bool) -> Value {
        let word = if value { "yes" } else { "OFF" };
        self.choose(json!([value, format!("${{VAR_FLAG:-{value}}}"), word]))
    }

    /// Returns about half of the elements of a list.
    fn some(&mut self, list: Value) -> Value {
        let Value::Array(mut values) = list else { panic!("not a list") };
        values.retain(|_| self.one_in(2));
        values.into()
    }

    fn choose(&mut self, list: Value) -> Value {
        let Value::Array(mut values) = list else { panic!("not a list") };
        values.swap_remove(self.0.random_range(0..values.len()))
    }

    fn pick(&mut self, choices: &[&'static str]) -> &'static str {
        choices.choose(&mut self.0).unwrap()
    }

    fn one_in(&mut self, count: u32) -> bool {
        self.0.random_ratio(1, count)
    }
}
