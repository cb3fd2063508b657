//! The names under which Docker's DNS server knows the containers of a service, as templates of a system file.
//!
//! A container has the name of its service, its own name, its host name and its aliases. Each of these also resolves
//! with the name of one of its networks after a dot.

use serde_json::Value;

use super::values::{Object, strings};
use crate::file::engine::literal;
use crate::file::names::{is_alias, is_hostname};

/// The number of a container within its service.
const REPLICA: &str = "{{ replica }}";
/// Stands for the longest such number while a name is checked.
const LONGEST_REPLICA: &str = "99";

/// The names of one service that its keys do not spell out.
#[derive(Default)]
pub(super) struct Names {
    /// The host name of each of several replicas, unless the service sets one.
    pub(super) replica_hostname: String,
    /// Templates. The names that the user wrote are not among them.
    pub(super) aliases: Vec<String>,
}

impl Names {
    /// `top` is the whole file. `written` has the service's name and the aliases that the user has given it.
    pub(super) fn of(project: &str, top: &Object, service: &str, keys: &Object, written: &[String]) -> Names {
        let container = format!("{project}-{service}-{REPLICA}");
        let is_taken = |other: &&str| {
            let number = other.strip_prefix(service).and_then(|rest| rest.strip_prefix('-'));
            number.is_some_and(|number| number.parse::<u32>().is_ok())
        };
        // The short form is Ordeal's own, so it gives way to a service such as `db-1`.
        // The search is left out where it can be, because a file may have thousands of services.
        let has_replicas = keys.contains_key("scale") || keys.contains_key("deploy");
        let must_yield = has_replicas && written_names(top).iter().any(is_taken);
        let replica_hostname = match must_yield && is_hostname(&longest(&container)) {
            true => container.clone(),
            false => format!("{}-{REPLICA}", literal(service)),
        };

        let mut aliases = Vec::new();
        if keys.get("container_name").is_none_or(|name| name.is_null() || name == "") {
            aliases.push(container);
        }
        let hostname = keys.get("hostname").and_then(Value::as_str).filter(|name| !name.is_empty());
        let mut names = aliases.clone();
        names.extend(written.iter().map(String::as_str).chain(hostname).map(str::to_owned));
        for network in networks(project, top, keys) {
            aliases.extend(names.iter().map(|name| format!("{name}.{network}")));
        }
        // Nobody could look such a name up. This also keeps the user's text out of the templates.
        aliases.retain(|name| is_alias(&longest(name)));
        Names { replica_hostname, aliases }
    }
}

/// Returns the names that the user has given to any service.
fn written_names(top: &Object) -> Vec<&str> {
    let mut names = Vec::new();
    for (name, keys) in top.get("services").and_then(Value::as_object).into_iter().flatten() {
        names.push(name.as_str());
        names.extend(["container_name", "hostname"].iter().filter_map(|key| keys[key].as_str()));
        for network in keys["networks"].as_object().into_iter().flat_map(Object::values) {
            names.extend(network["aliases"].as_array().into_iter().flatten().filter_map(Value::as_str));
        }
    }
    names
}

/// Returns the names that Docker gives to the networks of a service.
fn networks(project: &str, top: &Object, keys: &Object) -> Vec<String> {
    let mut joined = match keys.get("networks") {
        Some(Value::Object(networks)) => networks.keys().cloned().collect(),
        list => strings(list).unwrap_or_default(),
    };
    if joined.is_empty() {
        joined.push("default".to_owned());
    }
    let name = |key: String| {
        let declared = top.get("networks").and_then(|all| all.get(&key)).unwrap_or(&Value::Null);
        let external = &declared["external"];
        match declared["name"].as_str().or(external["name"].as_str()) {
            Some(name) => name.to_owned(),
            None if external == true || external == "true" => key,
            None => format!("{project}_{key}"),
        }
    };
    joined.into_iter().map(name).collect()
}

fn longest(template: &str) -> String {
    template.replace(REPLICA, LONGEST_REPLICA)
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use crate::ExternalSystem;

    /// Returns the host names of the nodes that have `name` in `/etc/hosts`.
    fn resolve(services: &str, name: &str) -> String {
        let dir = tempfile::tempdir().unwrap();
        let networks = "networks: {back: , named: {name: lan}, outer: {external: true}}";
        std::fs::write(
            dir.path().join("compose.yaml"),
            format!("name: shop\n{networks}\nservices: {services}"),
        )
        .unwrap();
        let system = ExternalSystem::load(dir.path().to_str().unwrap(), &[]).unwrap();
        let hosts = system.layout.nodes.keys().map(|&id| (id, Ipv4Addr::from(id.0).into())).collect();
        let text = crate::file::names::host_lines(&system.layout, &hosts);
        assert!(text.lines().all(|line| line.len() < 511), "{text}");
        let mut found = Vec::new();
        for (id, ip) in &hosts {
            let lines = text.lines().filter(|line| line.starts_with(&format!("{ip} ")));
            let matches =
                lines.flat_map(|line| line.split(' ')).filter(|word| word.eq_ignore_ascii_case(name));
            found.extend(matches.map(|_| system.layout.nodes[id].names[0].as_str()));
        }
        found.join(" ")
    }

    #[test]
    fn a_name_leads_where_it_does_in_docker() {
        let long = "x".repeat(60);
        let many = format!("{{{long}: {{image: a, networks: [default, back, named, outer]}}}}");
        let replicas = "{db: {image: a, scale: 2}}";
        let numbered = "{db1: {image: a, scale: 2}, db2: {image: a, scale: 2}}";
        let named =
            "{db: {image: a, container_name: main, networks: {back: {aliases: [sql]}, named: , outer: }}}";
        let clash = "{db: {image: a, scale: 2}, x: {image: b, container_name: db-1}}";
        for (services, name, expected) in [
            ("{a: {image: a}, n1: {image: b}}", "n1", "n1"),
            ("{a: {image: a}, n1: {image: b}}", "n2", "n1"),
            ("{a: {image: a}, b: {image: b, container_name: N1}}", "n1", "b"),
            (replicas, "db", "db-1 db-2"),
            (replicas, "db.shop_default", "db-1 db-2"),
            (replicas, "shop-db-2", "db-2"),
            (replicas, "shop-db-2.shop_default", "db-2"),
            (numbered, "shop-db2-1", "db2-1"),
            (named, "shop-db-1", ""),
            (named, "db.shop_default", ""),
            (named, "sql.shop_back", "db"),
            (named, "main.lan", "db"),
            (named, "db.outer", "db"),
            (clash, "db-1", "x"),
            (clash, "db", "shop-db-1 shop-db-2"),
            (&many, &format!("shop-{long}-1.outer"), &long),
        ] {
            assert_eq!(resolve(services, name), expected, "{name} in {services}");
        }
    }
}
