//! A job's immutable manifest, its input splits, and the layout of its output directory.
//!
//! ```text
//! part-NNNNN, _SUCCESS       published when every task has committed
//! _temporary/job.json        the manifest
//! _temporary/JOB/ATTEMPT     one attempt's output
//! _temporary/JOB/environment the variables of the programs
//! _temporary/store/          the embedded store, if the job has one
//! ```
//!
//! The commands are in the manifest rather than in the store, so that a client of the store cannot make workers
//! run programs of its choice.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::io::Errno;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::environment::Environment;
use crate::error::{Error, Result};
use crate::fingerprint::{Dependencies, Fingerprint, dependencies};
use crate::input::Input;
use crate::properties::{Properties, Streaming};
use crate::shuffle::Shuffle;
use crate::{FORMAT, log, random};

/// The list of commits must fit one value of the store.
const MAPS_MAX: u32 = 50_000;
const TEMPORARY: &str = "_temporary";
const SUCCESS: &str = "_SUCCESS";
const ENVIRONMENT: &str = "environment";

/// A job's definition. Only an equal definition resumes a job.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Spec {
    pub inputs: Vec<Input>,
    pub mapper: OsString,
    pub combiner: Option<OsString>,
    pub reducer: OsString,
    /// The programs' working directory.
    pub directory: OsString,
    /// 0 for a map-only job.
    pub reducers: u32,
    pub split_bytes: u64,
    pub attempts: u32,
    pub lease: Duration,
    pub task_timeout: Duration,
    #[serde(default)]
    pub properties: Properties,
    #[serde(default)]
    pub environment: BTreeMap<String, String>,
    /// Files that the programs use, as declared by the user.
    #[serde(default)]
    pub files: Vec<OsString>,
}

/// The manifest.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Job {
    pub format: u32,
    pub id: u64,
    pub maps: u32,
    pub spec: Spec,
    #[serde(default)]
    fingerprints: Vec<Fingerprint>,
    /// The submitter's stdout and stderr, which are no input even if a script happens to contain their names.
    #[serde(default)]
    logs: Vec<OsString>,
}

/// The canonical path of a job's output directory, which also names the job in the store.
#[derive(Debug)]
pub(crate) struct Output(pub PathBuf);

impl Spec {
    /// The commands that run, each with its role.
    fn commands(&self) -> impl Iterator<Item = (&'static str, &OsString)> {
        let all = [
            ("mapper", Some(&self.mapper)),
            ("combiner", self.combiner.as_ref()),
            ("reducer", Some(&self.reducer)),
        ];
        let running = all.into_iter().take(if self.reducers == 0 { 1 } else { all.len() });
        running.filter_map(|(role, command)| Some((role, command?)))
    }

    /// Adds the variables that the job's flags set.
    fn complete(&self, inherited: Environment) -> Environment {
        inherited.with(self.properties.variables()).with(&self.environment)
    }

    /// Returns what each role's command may use.
    fn dependencies(&self, environment: &Environment) -> Vec<(&'static str, Dependencies)> {
        let dir = Path::new(&self.directory);
        self.commands().map(|(role, command)| (role, dependencies(command, dir, environment))).collect()
    }

    /// Reads every file that determines the output.
    fn fingerprints(&self) -> Result<Vec<Fingerprint>> {
        let mut fingerprints = Vec::new();
        for (role, Dependencies { files: found, .. }) in
            self.dependencies(&self.complete(Environment::current()))
        {
            // A word that names an unreadable file does not refer to it.
            fingerprints
                .extend(found.iter().flat_map(|it| Fingerprint::of(&it.path, it.is_program.then_some(role))));
        }
        for path in self.files.iter().chain(self.inputs.iter().map(|input| &input.path)).map(Path::new) {
            let unreadable = |source| Error::Input { path: path.to_owned(), source };
            fingerprints.push(Fingerprint::of(path, None).map_err(unreadable)?);
        }
        Ok(fingerprints)
    }
}

impl Job {
    pub fn new(spec: Spec) -> Result<Job> {
        let splits: u64 = spec.inputs.iter().map(|input| input.splits(spec.split_bytes)).sum();
        let Some(maps) = u32::try_from(splits).ok().filter(|&maps| maps <= MAPS_MAX) else {
            return Err(Error::Usage(format!(
                "the input has {splits} splits, and the limit is {MAPS_MAX}\n\
                 hint: raise --split-size, or concatenate small files"
            )));
        };
        let job =
            Job { format: FORMAT, id: random(), maps, spec, fingerprints: Vec::new(), logs: own_logs() };
        job.streaming()?;
        Ok(job)
    }

    pub fn streaming(&self) -> Result<Streaming> {
        let streaming = self.spec.properties.streaming(self.spec.reducers == 0)?;
        Ok(if self.format == 1 { Streaming { shuffle: Shuffle::Lines, ..streaming } } else { streaming })
    }

    /// Fails if a program of this role has been edited, because tasks would then run different versions.
    pub fn check_programs(&self, role: &str) -> io::Result<()> {
        let mut programs = self.fingerprints.iter().filter(|file| file.program_of.as_deref() == Some(role));
        programs.find(|program| !program.is_current()).map_or(Ok(()), |program| {
            Err(io::Error::other(format!("{} has changed since the job started", program.path.display())))
        })
    }

    /// Returns a map task's file and its byte range before alignment to lines, or `None` for a reduce task.
    pub fn split(&self, task: u32) -> Option<(&Input, Range<u64>)> {
        let (mut index, size) = (u64::from(task), self.spec.split_bytes);
        for input in &self.spec.inputs {
            match index.checked_sub(input.splits(size)) {
                Some(later) => index = later,
                None => return Some((input, index * size..(index + 1) * size)),
            }
        }
        None
    }

    /// Names a task and its input split in messages.
    pub fn describe(&self, task: u32) -> String {
        let Some((input, range)) = self.split(task) else { return format!("reduce {}", task - self.maps) };
        let range = input.open(range.clone()).map_or(range, |(_, lines)| lines);
        format!("map {task} ({}, bytes {}..{})", input.path.display(), range.start, range.end)
    }
}

impl Output {
    /// Resolves `path`. Only its parent must exist, since workers may start before the coordinator.
    pub fn new(path: &Path) -> Result<Output> {
        let resolved = path.canonicalize().or_else(|error| {
            let absolute = std::path::absolute(path)?;
            let (parent, name) = absolute.parent().zip(absolute.file_name()).ok_or(error)?;
            io::Result::Ok(parent.canonicalize()?.join(name))
        });
        resolved.map(Output).map_err(|_| Error::NoJob(path.to_owned()))
    }

    /// Writes the manifest of a new job to an empty directory, or returns the equal job that is already there if
    /// none of its files and variables has changed.
    pub fn submit(path: &Path, mut new: Job) -> Result<(Output, Job)> {
        if path.exists() && !path.is_dir() {
            return Err(Error::OutputExists(path.to_owned()));
        }
        fs::create_dir_all(path).map_err(Error::at(path))?;
        let output = Output::new(path)?;
        if output.job()?.is_none() {
            let mut entries = fs::read_dir(path).map_err(Error::at(path))?.flatten();
            if entries.any(|entry| entry.file_name() != TEMPORARY) {
                return Err(Error::OutputExists(path.to_owned()));
            }
            new.fingerprints = new.spec.fingerprints()?;
            output.create(&new).map_err(Error::at(path))?;
        }
        match output.job()? {
            Some(job) if job.id == new.id => Ok((output, job)),
            Some(job) if job.spec == new.spec => output.check_unchanged(&job).map(|()| (output, job)),
            _ => Err(Error::OtherJob { output: output.0, reason: "with other inputs or settings" }),
        }
    }

    /// Reads the manifest, which exists until the job ends.
    pub fn job(&self) -> Result<Option<Job>> {
        match fs::read(self.manifest()) {
            Ok(bytes) => decode("the job's manifest", &bytes).map(Some),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(Error::at(&self.manifest())(error)),
        }
    }

    /// Returns the variables of a job's programs.
    pub fn environment(&self, job: &Job) -> Result<Environment> {
        let path = self.work_dir(job).join(ENVIRONMENT);
        let inherited = match job.format {
            ..=2 => Environment::current(),
            _ => Environment::read(&path).map_err(|source| Error::Environment { path, source })?,
        };
        Ok(job.spec.complete(inherited))
    }

    pub fn work_dir(&self, job: &Job) -> PathBuf {
        self.0.join(TEMPORARY).join(format!("{:016x}", job.id))
    }

    pub fn store_dir(&self) -> PathBuf {
        self.0.join(TEMPORARY).join("store")
    }

    pub fn attempt(&self, job: &Job, attempt: u64) -> PathBuf {
        self.work_dir(job).join(attempt.to_string())
    }

    pub fn part(&self, partition: u32) -> PathBuf {
        self.0.join(format!("part-{partition:05}"))
    }

    pub fn is_complete(&self) -> bool {
        self.0.join(SUCCESS).exists()
    }

    /// Whether any attempt has left a file.
    pub fn has_attempts(&self, job: &Job) -> bool {
        let entries = fs::read_dir(self.work_dir(job)).into_iter().flatten();
        entries.flatten().any(|entry| entry.file_name() != SUCCESS && entry.file_name() != ENVIRONMENT)
    }

    /// Renames the last phase's attempts to their final names, and then `_SUCCESS`. It can be repeated after
    /// a crash. All sources are in the job's own directory, so a stale coordinator cannot affect a later job.
    pub fn publish(&self, job: &Job, attempts: &[u64]) -> Result<()> {
        let publish = |from: PathBuf, to: PathBuf| match rename_new(&from, &to) {
            Err(_) if to.exists() && is_renamed(&from, &to) => Ok(()),
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Err(Error::OutputExists(to)),
            result => result.map_err(Error::at(&from)),
        };
        let extension = if job.streaming()?.is_gzipped { "gz" } else { "" };
        for (partition, &attempt) in (0..).zip(attempts) {
            publish(self.attempt(job, attempt), self.part(partition).with_extension(extension))?;
        }
        sync(&self.0).map_err(Error::at(&self.0))?;
        publish(self.work_dir(job).join(SUCCESS), self.0.join(SUCCESS))?;
        sync(&self.0).map_err(Error::at(&self.0))
    }

    /// Removes the temporary files of a job that has ended.
    pub fn clean(&self, job: &Job) {
        if !matches!(self.job(), Ok(Some(current)) if current.id == job.id) {
            return;
        }
        let temporary = self.0.join(TEMPORARY);
        // The manifest goes first: a partly deleted job must not be resumed.
        let _ = fs::remove_file(self.manifest());
        // A revoked attempt may create its file during the first pass.
        if let Err(error) = fs::remove_dir_all(&temporary).or_else(|_| fs::remove_dir_all(&temporary))
            && error.kind() != ErrorKind::NotFound
        {
            log(&format!("warning: cannot remove {}: {error}", temporary.display()));
        }
    }

    /// Fails if the job would now run with other settings than it was submitted with.
    fn check_unchanged(&self, job: &Job) -> Result<()> {
        let saved = self.environment(job)?;
        let current = job.spec.complete(Environment::current());
        let found = job.spec.dependencies(&saved);
        if let Some(name) = found.iter().find_map(|(_, found)| saved.changed_in(&current, &found.variables)) {
            return Err(Error::ChangedVariable { output: self.0.clone(), name: name.clone() });
        }
        let mut files = found.into_iter().flat_map(|(_, found)| found.files);
        let modified = |path: &Path| fs::metadata(path).and_then(|metadata| metadata.modified()).ok();
        let logs = [job.logs.clone(), own_logs()].concat();
        let is_log = |path: &Path| path.canonicalize().is_ok_and(|path| logs.contains(&path.into()));
        let is_new = |path: &Path| {
            job.fingerprints.iter().all(|file| Path::new(&file.path) != path)
                && File::open(path).is_ok()
                && !is_log(path)
        };
        let edited =
            job.fingerprints.iter().find(|file| !file.is_current()).map(|file| PathBuf::from(&file.path));
        let changed = edited.or_else(|| {
            let file = files.find(|file| match job.format {
                // Without fingerprints, only modification times are compared.
                1 => file.is_program && modified(&file.path) > modified(&self.manifest()),
                // It searched fewer places, so a file without a fingerprint need not be new.
                2 => false,
                _ => is_new(&file.path),
            });
            file.map(|file| file.path)
        });
        changed.map_or(Ok(()), |path| Err(Error::Changed { output: self.0.clone(), path }))
    }

    fn manifest(&self) -> PathBuf {
        self.0.join(TEMPORARY).join("job.json")
    }

    /// Creates the job's files. Of several concurrent coordinators, the first to rename its manifest wins.
    fn create(&self, job: &Job) -> io::Result<()> {
        let work = self.work_dir(job);
        fs::create_dir_all(&work)?;
        File::create(work.join(SUCCESS))?.sync_all()?;
        Environment::current().write(&work.join(ENVIRONMENT))?;
        let draft = work.join("job.json");
        let mut file = File::create(&draft)?;
        file.write_all(&serde_json::to_vec(job)?)?;
        file.sync_all()?;
        sync(&work)?;
        match rename_new(&draft, &self.manifest()) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => fs::remove_dir_all(work),
            result => result.and_then(|()| work.ancestors().skip(1).take(2).try_for_each(sync)),
        }
    }
}

/// Decodes a manifest or a state record, refusing later versions and unknown or missing fields.
pub(crate) fn decode<T: DeserializeOwned>(subject: &'static str, bytes: &[u8]) -> Result<T> {
    #[derive(Deserialize)]
    struct Versioned {
        format: u32,
    }
    let invalid = |error: serde_json::Error| Error::Format { what: subject, reason: error.to_string() };
    match serde_json::from_slice::<Versioned>(bytes).map_err(invalid)?.format {
        1..=FORMAT => serde_json::from_slice(bytes).map_err(invalid),
        other => Err(Error::Format {
            what: subject,
            reason: format!("it has format {other}, expected at most {FORMAT}"),
        }),
    }
}

/// Makes a directory's entries durable.
pub(crate) fn sync(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Returns the files to which this process prints.
fn own_logs() -> Vec<OsString> {
    ["/dev/stdout", "/dev/stderr"].iter().flat_map(fs::canonicalize).map(OsString::from).collect()
}

/// Renames atomically, and fails if `to` exists.
fn rename_new(from: &Path, to: &Path) -> io::Result<()> {
    match renameat_with(CWD, from, CWD, to, RenameFlags::NOREPLACE) {
        // NFS lacks the flag, but a hard link gives the same guarantees.
        Err(Errno::INVAL | Errno::NOSYS) => fs::hard_link(from, to).and_then(|()| fs::remove_file(from)),
        result => Ok(result?),
    }
}

/// Whether an earlier [`rename_new`] has already moved or linked `from`.
fn is_renamed(from: &Path, to: &Path) -> bool {
    match fs::metadata(from) {
        Ok(from) => fs::metadata(to).is_ok_and(|to| to.ino() == from.ino()),
        Err(error) => error.kind() == ErrorKind::NotFound,
    }
}
