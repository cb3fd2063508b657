//! The findings of a results directory, each with the best way to repeat it.

use std::path::Path;

use ordeal_plan::Options;
use ordeal_reproduce::names::{group_id, is_name_of};
use ordeal_reproduce::regression::{Finding, Method};
use ordeal_reproduce::replay::Replay;
use ordeal_reproduce::sought::Sought;
use ordeal_results::artifacts::RunDir;

use crate::recipe::{Recipe, Request};
use crate::record::{Record, is_inconclusive};
use crate::store::{FAILURES, read_records};
use crate::trend::{Trend, Trends};

/// Returns the failures of all nights, also those that are no longer seen. `subject` has settings that replace the nights' own.
pub fn findings(dir: &Path, subject: &Options) -> anyhow::Result<Vec<Finding>> {
    let records = read_records(dir)?;
    let known = records.last().map(|record| &record.settings.config.known[..]).unwrap_or_default();
    let mut findings = Vec::new();
    for (signature, trend) in Trends::of(&records).by_signature {
        if is_inconclusive(trend.group.code) || trend.is_transient {
            continue;
        }
        // Someone may have shrunk a kept run by hand. The record outlasts the runs.
        let runs = trend.kept.iter().map(|kept| RunDir::new(dir.join(FAILURES).join(&kept.example.id)));
        let of_runs = runs.filter_map(|run| Finding::of_run(&run, signature).ok());
        let of_runs = of_runs.filter(|finding| finding.signature.as_deref() == Some(signature));
        let best = std::iter::once(of_record(signature, &trend, subject))
            .chain(of_runs)
            .max_by_key(Finding::usefulness);
        let entry = known.iter().find(|entry| is_name_of(&entry.signature, signature));
        let is_accepted = trend.group.accepted_runs == trend.group.runs;
        let accepted = if is_accepted { entry.map(|entry| entry.reason.clone()) } else { None };
        findings.extend(best.map(|finding| Finding { accepted, ..finding }));
    }
    Ok(findings)
}

fn of_record(signature: &str, trend: &Trend<'_>, subject: &Options) -> Finding {
    let full = (trend.newest, &trend.group.examples[0].recipe);
    let (record, recipe) = trend.triage.map_or(full, |(record, triage)| (record, &triage.recipe));
    let sought = Sought::of_group(trend.group.code, signature);
    Finding {
        id: group_id(signature),
        signature: Some(signature.to_owned()),
        method: method(record, recipe, sought, subject)
            .unwrap_or_else(|error| Method::Unavailable(format!("{error:#}"))),
        rate: trend.rate(),
        accepted: None,
    }
}

fn method(record: &Record, recipe: &Recipe, sought: Sought, subject: &Options) -> anyhow::Result<Method> {
    let target = record.settings.target_options()?;
    let recipe = recipe.parse()?;
    if let (Request::Run(request), Some(mut schedule)) = (&recipe.request, recipe.parsed_schedule()) {
        schedule.options = request.options.clone().over(target).over(schedule.options);
        let replay = Replay {
            sought,
            schedule,
            require: request.require.clone(),
            require_ops: request.require_ops,
            ..Replay::default()
        };
        return Ok(Method::Schedule(Box::new(replay)));
    }
    let flags = recipe.request.flags_on(&subject.clone().over(target));
    Ok(Method::Command { subcommand: recipe.request.subcommand(), flags, code: sought.code })
}
