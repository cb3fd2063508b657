//! Tells the user where a test differs from what Docker would run, or from what the file seems to say.

use std::collections::BTreeSet;

use ordeal_base::text::printable;
use ordeal_history::display::shell_word;
use ordeal_output::secrets;

use super::project::Project;
use super::service::Service;

/// Returns the one line that `ordeal system list` prints, and that a run stores.
pub(super) fn description(project: &Project, services: &[Service]) -> String {
    let notes = [
        ("images to build", services.iter().filter_map(|service| service.built_image.clone()).collect()),
        ("not enforced", all(services, |service| &service.unenforced)),
        ("capabilities not added", all(services, |service| &service.capabilities)),
        ("unset, and so empty", project.variables.unset()),
    ];
    let mut text = "a compose file".to_owned();
    for (label, names) in notes.iter().filter(|(_, names)| !names.is_empty()) {
        text += &format!("; {label}: {}", join(names));
    }
    text
}

/// Returns the likely mistakes, each as one line that is safe for a terminal.
pub(super) fn warnings(project: &Project, services: &[Service]) -> Vec<String> {
    let mut lines = Vec::new();
    let unset = project.variables.unset();
    // Each line is cut at the length that a terminal can show, and no name may be lost.
    for names in Vec::from_iter(&unset).chunks(8) {
        let names = Vec::from_iter(names.iter().map(|name| name.as_str())).join(", ");
        lines.push(format!("unset variables are empty: {names}"));
    }
    if let Some(path) = &project.files.skipped_override {
        let name = path.file_name().unwrap_or_default().display();
        let dir = shell_word(&project.files.dir.to_string_lossy());
        lines.push(format!("{name} is not applied; to merge it, name the directory {dir}"));
    }
    for service in services {
        let name = &service.name;
        lines.extend(service.warnings.iter().map(|warning| format!("services.{name}.{warning}")));
        for source in &service.mounts.missing {
            lines.push(format!(
                "services.{name}.volumes: {source} does not exist, so it is an empty directory"
            ));
        }
    }
    let capabilities = all(services, |service| &service.capabilities);
    if !capabilities.is_empty() {
        lines.push(format!("`cap_add` has no effect: {}", join(&capabilities)));
    }
    lines.iter().map(|line| printable(&secrets::mask(line))).collect()
}

/// Returns how to get the images that the project builds, if it builds any.
pub(super) fn install_hint(services: &[Service]) -> Option<String> {
    let built = services.iter().find(|service| service.build.is_some())?;
    let assignment = shell_word(&format!("{}.image=docker-archive:FILE", built.name));
    Some(format!("run `docker compose build` first, or give a service an archive, as in --set {assignment}"))
}

fn all(services: &[Service], names: impl Fn(&Service) -> &Vec<String>) -> BTreeSet<String> {
    services.iter().flat_map(names).cloned().collect()
}

fn join(names: &BTreeSet<String>) -> String {
    Vec::from_iter(names.iter().map(String::as_str)).join(", ")
}
