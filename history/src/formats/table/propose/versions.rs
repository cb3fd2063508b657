//! Recognizes puts that succeed only on the version that they expect, as those of MIT's 6.5840 labs do.

use rustc_hash::FxHashSet;

use super::names::Names;
use super::usage::Usage;
use super::{Halt, Step, doubt, line, quoted};
use crate::formats::Form;
use crate::formats::columns::{Declaration, Meaning, Role, simplified};
use crate::formats::jepsen::line::Function;
use crate::formats::jepsen::objects::PUT_IF_VERSION;
use crate::formats::table::Audience;
use crate::formats::table::audience::Effect;
use crate::formats::table::mapping::{Mapping, Source};
use crate::formats::table::sheet::Side;

pub(super) fn find(names: &Names<'_>, called: &Usage, mapping: &mut Mapping) -> Step<()> {
    if names.schema.audience != Audience::Keys {
        return Ok(());
    }
    let mut columns = Vec::new();
    for (number, function) in mapping.functions.iter().enumerate() {
        let unwanted = if function.function == Function::Write { Side::Output } else { Side::Input };
        let fits = |at: usize| called.fills(number, at) && names.column(at).side != unwanted;
        let takes_version =
            matches!(function.function, Function::Write | Function::Read) && !function.is_skipped;
        columns.push(if takes_version { names.find(Role::Version, Some(function), fits) } else { None });
    }
    let is_put = |number: &usize| mapping.functions[*number].function == Function::Write;
    let first = (0..columns.len()).filter(is_put).find_map(|number| Some((number, columns[number]?)));
    let Some((put, expected)) = first else {
        return Ok(());
    };

    let column = names.column(expected);
    let is_declared = names.declared(Role::Version, Some(&mapping.functions[put])).is_some();
    if !is_declared && column.side != Side::Input && simplified(&column.field) == "version" {
        let question = format!(
            "{} may be the version that a put expects, or the one that it made",
            quoted(&column.name)
        );
        let expects = Declaration::column(Role::Version, &column.name);
        let made = Declaration::Ignore { function: None, name: column.name.clone() };
        let starts_at_zero = mapping.rows_of(names.sheet, put).any(|row| *column.cell(row) == Form::Int(0));
        let (assumption, other) = if starts_at_zero { (expects, made) } else { (made, expects) };
        return doubt(question, assumption, other.to_string());
    }
    let count_puts = count_puts(names, mapping, &columns)?;
    for (function, version) in mapping.functions.iter_mut().zip(columns) {
        let omits_zero =
            version.is_some() && names.schema.delimiter().is_none() && !column.values.contains(&Form::Int(0));
        match function.function {
            Function::Write => {
                let value = function.argument.value();
                function.argument = Source::PutIf { value, version, count_puts, omits_zero };
                function.name = Form::keyword(PUT_IF_VERSION);
                function.effect = Effect::Conditional;
            }
            Function::Read => function.result = Source::Versioned { value: function.result.value(), version },
            Function::Cas | Function::Append if !function.is_skipped => {
                let word = quoted(&function.word);
                return Err(Halt::Error(format!(
                    "puts that expect a version cannot be checked together with {word}"
                )));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Decides whether each put adds one to the version of its key. That is so if no version is skipped.
fn count_puts(names: &Names<'_>, mapping: &Mapping, columns: &[Option<usize>]) -> Step<bool> {
    for count_puts in [true, false] {
        if names.given().has(&Declaration::Versions { count_puts }) {
            return Ok(count_puts);
        }
    }
    let sheet = names.sheet;
    let mut expected = FxHashSet::default();
    let mut reached = Vec::new();
    for row in sheet.rows() {
        let number = mapping.function_of(sheet, row);
        let function = &mapping.functions[number];
        let Some(at) = columns[number] else { continue };
        let version = names.column(at).cell(row).integer().unwrap_or(0);
        let key = mapping.key.map(|at| names.column(at).cell(row));
        if function.function == Function::Write {
            expected.insert((key, version));
        }
        let has_no_refusals = function.function == Function::Read || function.result == Source::None;
        if version > 0 && has_no_refusals && mapping.outcomes.of(sheet, function, row) == Meaning::Ok {
            reached.push((row, key, version));
        }
    }
    let Some((row, _, version)) =
        reached.into_iter().find(|(_, key, version)| !expected.contains(&(*key, version - 1)))
    else {
        return Ok(true);
    };
    let question = format!(
        "{}: the key has version {version}, but no put expects version {}",
        line(sheet, row),
        version - 1
    );
    doubt(question, Declaration::Versions { count_puts: false }, "versions=count if each put must add one")
}
