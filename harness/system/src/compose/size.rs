//! Limits the size of a translation. Every node renders each of its settings, and compares its volumes with all others.

use anyhow::ensure;
use serde_json::Value;

use super::values::{Object, TEXT_BYTES_MAX};

const SETTINGS_MAX: usize = 50_000;
const VOLUMES_MAX: usize = 2_000;
/// A higher count has an error of its own.
const REPLICAS_MAX: usize = 15;

/// The total of the `[[role]]` tables so far.
#[derive(Default)]
pub(super) struct Size {
    text_bytes: usize,
    settings: usize,
    volumes: usize,
}

impl Size {
    pub(super) fn add(&mut self, table: &Object, replicas: usize) -> anyhow::Result<()> {
        let nodes = replicas.clamp(1, REPLICAS_MAX);
        self.text_bytes += serde_json::to_vec(table)?.len();
        self.settings += nodes * table.values().map(count_scalars).sum::<usize>();
        self.volumes += nodes * table.get("volumes").map_or(0, count_scalars);
        ensure!(
            self.text_bytes <= TEXT_BYTES_MAX,
            "the services have over {} MiB of text",
            TEXT_BYTES_MAX >> 20
        );
        ensure!(self.volumes <= VOLUMES_MAX, "the nodes have over {VOLUMES_MAX} volumes in total");
        ensure!(
            self.settings <= SETTINGS_MAX,
            "the nodes have over {SETTINGS_MAX} variables, arguments and other settings in total"
        );
        Ok(())
    }
}

fn count_scalars(value: &Value) -> usize {
    match value {
        Value::Array(values) => values.iter().map(count_scalars).sum(),
        Value::Object(keys) => keys.values().map(count_scalars).sum(),
        _ => 1,
    }
}
