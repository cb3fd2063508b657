//! The layout of the help: commands under headings, and a `-h` that fits one screen. `--help` has everything.

use std::fmt::Write;

use clap::builder::StyledStr;
use clap::{Arg, Command};
use ordeal_harness::HarnessCommand;

/// The commands under each heading.
type Groups = &'static [(&'static str, &'static str)];

/// The commands that have too many subcommands for one list.
const GROUPS: [(&str, Groups); 2] = [
    (
        "",
        &[
            ("Testing", "run system cluster nightly regress crash-test maelstrom doctor"),
            ("Inspecting", "list show logs report serve compare replay shrink export check convert"),
            ("The built-in store", "kv mr node catalog mutants"),
            ("Installing", "completions man"),
        ],
    ),
    (
        "cluster",
        &[
            ("Operating", "up down status logs send exec env wipe"),
            ("Injecting faults", "fault kill start restart pause resume partition packets heal schedule"),
            ("The built-in store", "grow shrink replace restore"),
        ],
    ),
];

/// The flags that `-h` shows, for each command whose whole help is longer than a screen.
const COMMON_FLAGS: [(&str, &str); 14] = [
    ("run", "system set nodes workload time seed faults schedule store dry-run json verbose"),
    ("cluster up", "detach dir system set nodes simulated-disk"),
    ("crash-test", "system set setup run check faults seed recheck time states fail-fast store json"),
    ("nightly", "budget jobs config fail-fast resume dry-run system set store junit json"),
    ("maelstrom test", "bin workload node-count concurrency time-limit rate latency nemesis seed json"),
    ("replay", "times confidence system set stored original keep-up store json"),
    ("show", "failing where around window limit json model key store"),
    ("check", "model consistency-models format key timeout memory store verbose json"),
    ("convert", "to force json model format key"),
    ("report", "output open again around model format store"),
    ("kv bench", "clients rate time value-bytes reads keys"),
    ("mr run", "input output mapper reducer combiner reducers workers memory json"),
    ("mr coordinator", "input output mapper reducer combiner reducers endpoints json"),
    ("node start", "id cluster dir listen member join groups replicas shards http"),
];

/// Lays out the help of the program and of all its commands.
pub fn arranged(program: Command) -> Command {
    arrange(program, "")
}

/// `path` is the command's name on a command line, such as `kv bench`.
fn arrange(mut command: Command, path: &str) -> Command {
    if let Some((_, groups)) = GROUPS.iter().find(|(name, _)| *name == path) {
        command = with_grouped_commands(command, groups);
    }
    command = with_ordered_headings(command);
    if let Some(after) = command.get_after_help().map(|help| joined(&help.to_string())) {
        command = match COMMON_FLAGS.iter().find(|(name, _)| *name == path) {
            Some((_, common)) => {
                let brief = format!(
                    "{}\n\n`ordeal {path} --help` has all flags and more examples.",
                    first_examples(&after)
                );
                command.mut_args(|arg| shortened(arg, common)).after_help(brief).after_long_help(after)
            }
            None => command.after_help(after),
        };
    }
    command.mut_subcommands(|child| {
        let path = format!("{path} {}", child.get_name());
        arrange(child, path.trim_start())
    })
}

fn with_grouped_commands(parent: Command, groups: Groups) -> Command {
    let mut list = StyledStr::new();
    let header = parent.get_styles().get_header();
    let literal = parent.get_styles().get_literal();
    for (heading, names) in groups {
        let _ = writeln!(list, "{header}{heading}:{header:#}");
        for command in names.split(' ').filter_map(|name| parent.find_subcommand(name)) {
            let name = command.get_name();
            let about = command.get_about().cloned().unwrap_or_default();
            let _ = writeln!(list, "  {literal}{name:<11}{literal:#}  {about}");
        }
        list.push_str("\n");
    }
    let template = format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{}{header}Options:{header:#}\n{{options}}{{after-help}}",
        list.ansi()
    );
    parent.help_template(template)
}

/// Puts the system under test first, a command's own headings next, and then the other shared ones. clap orders
/// headings by their first flags, and moves a flag that is changed to the end.
fn with_ordered_headings(mut command: Command) -> Command {
    let mut flags = Vec::new();
    for flag in command.get_arguments().filter(|arg| !arg.is_positional()) {
        let Some(heading) = flag.get_help_heading() else { continue };
        let rank =
            HarnessCommand::HELP_HEADINGS.iter().position(|shared| *shared == heading).map_or(1, |at| 2 * at);
        flags.push((rank, flag.get_id().clone()));
    }
    flags.sort_by_key(|(rank, _)| *rank);
    for (_, id) in flags {
        command = command.mut_arg(id, |flag| flag);
    }
    command
}

/// Hides a flag from `-h` unless it is `common`. There it gets only its first sentence and its default. In `--help`, the
/// common flags come first under their headings.
fn shortened(mut arg: Arg, common: &str) -> Arg {
    if let Some(long) = arg.get_long() {
        let Some(position) = common.split(' ').position(|name| name == long) else {
            let order = common.split(' ').count() + arg.get_display_order();
            return arg.hide_short_help(true).display_order(order);
        };
        arg = arg.display_order(position);
    }
    let help = arg.get_help().map(ToString::to_string).unwrap_or_default();
    let (text, default) = help.split_at(help.find(" [default: ").unwrap_or(help.len()));
    let Some((sentence, _)) = text.split_once(". ").filter(|(sentence, _)| !sentence.ends_with("e.g")) else {
        return arg;
    };
    let long = arg.get_long_help().cloned().unwrap_or_else(|| help.clone().into());
    arg.help(format!("{sentence}{default}")).long_help(long)
}

/// Returns the heading of the examples and the first two of them.
fn first_examples(after: &str) -> String {
    let mut seen = 0;
    let lines = after.lines().take_while(|line| {
        seen += usize::from(line.starts_with("  ordeal"));
        seen <= 2 && !line.is_empty()
    });
    Vec::from_iter(lines).join("\n")
}

/// Joins the lines of each paragraph, so that clap wraps them at the terminal's width rather than at the source's.
/// Indented lines, which are commands and tables, stay as they are.
fn joined(help: &str) -> String {
    let mut text = String::new();
    let mut is_prose = false;
    for line in help.lines() {
        let continues = is_prose && !line.is_empty() && !line.starts_with(' ');
        if !text.is_empty() {
            text.push(if continues { ' ' } else { '\n' });
        }
        text += line;
        is_prose = !line.is_empty() && !line.starts_with(' ');
    }
    text
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_tables_name_every_command_once_and_only_real_flags() {
        let program = crate::Ordeal::command();
        for (path, groups) in GROUPS {
            let parent = program.find_subcommand(path).unwrap_or(&program);
            for command in parent.get_subcommands().filter(|command| !command.is_hide_set()) {
                let names = groups.iter().flat_map(|(_, names)| names.split(' '));
                assert_eq!(
                    names.filter(|name| *name == command.get_name()).count(),
                    1,
                    "{}",
                    command.get_name()
                );
            }
        }
        for (path, flags) in COMMON_FLAGS {
            let command =
                path.split(' ').fold(&program, |parent, name| parent.find_subcommand(name).expect(path));
            for flag in flags.split(' ') {
                assert!(command.get_arguments().any(|arg| arg.get_long() == Some(flag)), "{path} --{flag}");
            }
        }
    }
}
