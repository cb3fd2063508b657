//! Masks and restores settings that are stored as TOML. Each string is changed by itself, so its quoting stays right.

use toml::{Table, Value};

use super::rules::NameKind;
use super::{mask_setting, restore};

/// Replaces the secrets in a table such that [`restore_table`] brings them back.
pub fn mask_table(table: &mut Table) {
    change_table(table, &mask_setting);
}

pub fn restore_table(table: &mut Table) {
    change_table(table, &|text| restore(text).into_owned());
}

fn change_table(table: &mut Table, change: &dyn Fn(&str) -> String) {
    for (key, mut value) in std::mem::take(table) {
        change_value(&key, &mut value, change);
        table.insert(change(&key), value);
    }
}

fn change_value(key: &str, value: &mut Value, change: &dyn Fn(&str) -> String) {
    match value {
        Value::String(text) => *text = change(text),
        Value::Integer(number) if NameKind::of(key) == NameKind::Password => {
            let changed = change(&number.to_string());
            if changed != number.to_string() {
                *value = changed.into();
            }
        }
        Value::Array(values) => {
            for inner in values {
                change_value(key, inner, change);
            }
        }
        Value::Table(table) => change_table(table, change),
        _ => {}
    }
}
