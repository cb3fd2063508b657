//! Exports a finding of a crash test of shell commands, with the files that the commands name.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, ensure};
use ordeal_crash::{COMMANDS, Commands, IMAGE_PARTS};
use ordeal_lab::directory::copy_tree;
use ordeal_output::secrets;
use regex_lite::Regex;

use super::bundle::{REPRODUCE, write_script};
use super::check::{SetUp, Trial};
use super::crash::{
    COMMAND, Finding, STATE, TestResult, copy_image, logged_in, note_unmasked, read, recording_log,
};
use super::files::{file_name, normalize};
use super::redact::{Redactor, is_system_path};
use super::{Written, copy_lines, left_out, markdown};

/// The directory of the commands' files in an export.
const FILES: &str = "files";
/// A path that is absolute or begins with the variable.
const PATH: &str = r#"("\$\{?ORDEAL_HERE\}?"|\$\{?ORDEAL_HERE\}?|\B)(/[^\s"'`;|&<>()$*:,]+)"#;

/// Fills an empty directory from the kept image in `dir`. `finding` is what the test has reported about it.
pub(super) fn write(
    dir: &Path,
    out: &Path,
    included: &[PathBuf],
    finding: Option<Finding>,
) -> anyhow::Result<Written> {
    let mut commands = Commands::read(dir)?;
    commands.mark_secrets();
    let (here, mut files) = (std::mem::replace(&mut commands.here, FILES.into()), BTreeMap::new());
    let mut aliases = vec![(here.clone(), "."), (dir.parent().unwrap_or(dir).to_owned(), "test")];
    aliases.extend(std::env::current_exe().map(|path| (path, "ordeal")));
    let mut redactor = Redactor::new(&aliases, std::env::vars_os());
    for text in [&mut commands.run, &mut commands.check].into_iter().chain(&mut commands.setup) {
        let rewritten = point_at_copies(text, &here, &mut files)?;
        files.keys().for_each(|name| redactor.keep(name));
        *text = redactor.text(&secrets::mask_setting(&rewritten));
    }
    for path in included {
        ensure!(path.exists(), "--include {}: no such file", path.display());
        files.insert(place(&normalize(path), &here), normalize(path));
    }
    let mut notes =
        vec!["disk/ and no-crash/ have the commands' files, except those with known secrets.".to_owned()];
    for (name, path) in &files {
        let copy = out.join(FILES).join(name);
        fs::create_dir_all(copy.parent().unwrap_or(out))?;
        if !copy.exists() {
            copy_tree(&path.canonicalize().with_context(|| path.display().to_string())?, &copy)?;
        }
    }
    let images = IMAGE_PARTS.iter().flat_map(|name| secrets::files_in(&dir.join(name)));
    let binaries = secrets::files_in(&out.join(FILES)).filter(|path| left_out::is_binary(path));
    logged_in(dir, "check.log").mark_those_in(images.chain(binaries))?;
    let withheld = remove_secrets(out, &files, &mut notes)?;
    note_unmasked(dir, &mut redactor);
    commands.save(out)?;
    notes.extend(left_out::of_settings(out, &[COMMANDS]));
    write_script(out, COMMAND)?;
    // The check must read exactly the lines that it has failed on.
    copy_image(dir, out)?;
    notes.extend(left_out::of_images(out)?);
    for name in [STATE, "calls.txt", "check.log"].into_iter().chain(recording_log(dir)) {
        copy_lines(&dir.join(name), &out.join(name), |line| redactor.log_line(line))?;
    }
    let output = Trial::new(out, [], &withheld)?.run("crash-test", &["--recheck", "."])?;
    let (set_up, outcome) = match serde_json::from_slice::<TestResult>(&output.stdout) {
        Ok(result) if !result.findings.is_empty() => (
            SetUp::Works,
            format!("A failure has exit code {}. The check failed again when it was exported.", result.exit),
        ),
        Ok(_) => {
            notes.push("The exported image did not fail again.".to_owned());
            (SetUp::Works, String::new())
        }
        Err(_) => {
            let stderr = String::from_utf8_lossy(&output.stderr);
            let error = anyhow!("{}", stderr.trim().trim_start_matches("error: "));
            (SetUp::Broken(error), "The check does not run from this export, which is incomplete.".to_owned())
        }
    };
    let finding = finding.map_or_else(|| read(&dir.join(STATE)), Ok)?;
    fs::write(out.join("README.md"), report(&commands, &finding, &outcome, &notes, &redactor))?;
    Ok(Written { notes, set_up })
}

/// Deletes the copies that are private or have a secret, and notes what became of each of the `files`. Returns the
/// originals of those, each with its place in the export.
fn remove_secrets(
    out: &Path,
    files: &BTreeMap<PathBuf, PathBuf>,
    notes: &mut Vec<String>,
) -> anyhow::Result<Vec<(PathBuf, PathBuf)>> {
    let mut copies = Vec::new();
    for (name, original) in files {
        let top = out.join(FILES).join(name);
        for copy in secrets::files_in(&top) {
            let original = PathBuf::from_iter(original.iter().chain(copy.strip_prefix(&top)?));
            secrets::mark(|marks| marks.file(&original));
            copies.push((name, original, copy));
        }
    }
    let mut unchanged = BTreeSet::from_iter(files.keys());
    let mut withheld = Vec::new();
    for (name, original, copy) in copies {
        let place = copy.strip_prefix(out)?.to_owned();
        // Two of the `files` may hold the same copy.
        let Ok(contents) = fs::read(&copy) else { continue };
        if left_out::is_withheld(&original, &contents) {
            fs::remove_file(&copy)?;
            notes.push(left_out::of_file(&place));
        } else if let Some(note) = left_out::of_copy(&place, &secrets::mask_bytes(&contents)) {
            let mode = copy.metadata()?.permissions();
            fs::remove_file(&copy)?;
            fs::write(&copy, secrets::mask_bytes(&contents))?;
            fs::set_permissions(&copy, mode)?;
            notes.push(note);
        } else {
            continue;
        }
        unchanged.remove(name);
        withheld.push((original, place));
    }
    notes.extend(unchanged.iter().map(|name| format!("{FILES}/{} is an unchanged copy.", name.display())));
    Ok(withheld)
}

/// Rewrites the paths of the user's files in a command, and notes each file under the name of its copy.
fn point_at_copies(
    text: &str,
    here: &Path,
    files: &mut BTreeMap<PathBuf, PathBuf>,
) -> anyhow::Result<String> {
    let (mut rewritten, mut from) = (String::new(), 0);
    for found in Regex::new(PATH)?.captures_iter(text) {
        let (start, is_absolute) = (found.get(0).map_or(0, |it| it.start()), found[1].is_empty());
        let path = normalize(&if is_absolute { PathBuf::from(&found[2]) } else { here.join(&found[2][1..]) });
        if !path.is_file() || (is_system_path(&path) && !path.starts_with(here)) {
            continue;
        }
        let name = place(&path, here);
        let quote = quote_at(&text[..start]);
        let opens_quote = is_absolute && quote == Some('\'') && text[..start].ends_with('\'');
        let variable = match quote {
            _ if opens_quote => "\"$ORDEAL_HERE\"'",
            Some('\'') if is_absolute => "'\"$ORDEAL_HERE\"'",
            Some(_) if is_absolute => "$ORDEAL_HERE",
            None if is_absolute => "\"$ORDEAL_HERE\"",
            _ => &found[1],
        };
        let before = &text[from..start - usize::from(opens_quote)];
        rewritten += &format!("{before}{variable}/{}", name.display());
        from = start + found[0].len();
        files.insert(name, path);
    }
    Ok(rewritten + &text[from..])
}

/// Returns the quote that is open at the end of a shell text.
fn quote_at(text: &str) -> Option<char> {
    let (mut open, mut letters) = (None, text.chars());
    while let Some(letter) = letters.next() {
        match (open, letter) {
            (None | Some('"'), '\\') => _ = letters.next(),
            (None, '"' | '\'') => open = Some(letter),
            (Some(quote), _) if quote == letter => open = None,
            _ => {}
        }
    }
    open
}

/// Returns the name of a file's copy.
fn place(path: &Path, here: &Path) -> PathBuf {
    path.strip_prefix(here).map_or_else(|_| file_name(path).into(), Path::to_owned)
}

fn report(
    commands: &Commands,
    finding: &Finding,
    outcome: &str,
    notes: &[String],
    redactor: &Redactor,
) -> String {
    let all =
        [("setup", commands.setup.as_ref()), ("run", Some(&commands.run)), ("check", Some(&commands.check))];
    let mut rows = Vec::from_iter(
        all.into_iter().filter_map(|(label, text)| Some((label, secrets::mask_setting(text?)))),
    );
    rows.extend([
        ("disk model", format!("{:?}", commands.disk).to_lowercase()),
        ("ordeal", env!("CARGO_PKG_VERSION").to_owned()),
    ]);
    let kind = finding.kind.as_deref().unwrap_or("commands");
    markdown::join(&[
        markdown::title(kind, finding.output.last().map_or("failure after a crash", |it| it), redactor),
        "Found by Ordeal, which checks the disk states that a crash of a command could leave.".to_owned(),
        "## Expected".to_owned(),
        "Wherever `run` crashes, `check` succeeds. It reads the lines that `run` had printed by then.".to_owned(),
        markdown::block(&markdown::rows(rows), redactor),
        finding.seen("The check's last lines:", redactor),
        "## Reproducing it".to_owned(),
        format!("On Linux, with `ordeal` and the programs that these commands use on the `PATH`, run `./{REPRODUCE}`. {outcome}"),
        notes.iter().map(|note| format!("- {}\n", markdown::text(note, redactor))).collect(),
        "## Files".to_owned(),
        "`disk/work` is the working directory after the crash, and `calls.txt` lists the file-system calls that led to it. \
         `acknowledged.txt` is the check's input, and `check.log` its output."
            .to_owned(),
    ])
}
