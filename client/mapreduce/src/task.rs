//! Executes one attempt under the Hadoop Streaming contract, and makes its file durable.
//!
//! ```text
//! map      split ─▶ mapper ─▶ [sort ─▶ combiner] ─▶ partition and sort ─▶ file
//! reduce   one partition of each map's file ─▶ merge ─▶ reducer ─▶ file
//! ```

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::ops::Range;
use std::process::Command;

use crate::error::about;
use crate::job::{Input, Job, Output, sync};
use crate::merge::{Resources, RunWriter, Segment, merge};
use crate::program::{CHUNK_BYTES, Program, Sink};
use crate::sort::Sorter;
use crate::state::Attempt;
use crate::{log, mutant};

pub(crate) struct Task<'a> {
    pub job: &'a Job,
    pub output: &'a Output,
    pub attempt: &'a Attempt,
    /// For a reduce task, the committed attempt of each map.
    pub maps: &'a [u64],
    pub resources: Resources<'a>,
}

/// A map task's input file and the byte range of its lines.
type Split<'a> = (&'a Input, Range<u64>);

impl Task<'_> {
    pub fn run(&self) -> io::Result<()> {
        let split = self.job.split(self.attempt.task);
        let path = self.output.attempt(self.job, self.attempt.id);
        let file = if split.is_none() && mutant("mr-output-not-atomic") {
            File::create(self.output.part(self.index()))
        } else {
            File::create_new(&path)
        };
        let file = file.map_err(about(path.display()))?;
        let result = match split {
            Some((input, range)) => self.map(input, range, &file),
            None => self.reduce(&file),
        };
        let result = result.and_then(|()| file.sync_all()).and_then(|()| sync(self.resources.dir));
        result.inspect_err(|_| drop(fs::remove_file(&path)))
    }

    fn map(&self, input: &Input, range: Range<u64>, file: &File) -> io::Result<()> {
        let spec = &self.job.spec;
        let (source, lines) = input.open(range)?;
        let mut source = source.take(lines.end - lines.start);
        let split = (input, lines);
        // A combiner has a sorter on either side, since nothing forces it to keep its output in order.
        let (resources, partitions) = match spec.combiner {
            Some(_) => (Resources { memory: self.resources.memory / 2, ..self.resources }, 1),
            None => (self.resources, spec.reducers),
        };
        let mut sorter = Sorter::new(partitions, resources)?;
        self.pipe("mapper", &spec.mapper, Some(&split), &mut |bytes| sorter.write(bytes), &mut |mapper| {
            let (mut chunk, mut last) = (vec![0; CHUNK_BYTES], b'\n');
            while let count @ 1.. = source.read(&mut chunk)? {
                mapper.write(&chunk[..count])?;
                last = chunk[count - 1];
            }
            if last == b'\n' { Ok(()) } else { mapper.write(b"\n") }
        })?;
        input.check_unchanged()?;
        if let Some(combiner) = &spec.combiner {
            let mut mapped = std::mem::replace(&mut sorter, Sorter::new(spec.reducers, resources)?);
            self.pipe(
                "combiner",
                combiner,
                Some(&split),
                &mut |bytes| sorter.write(bytes),
                &mut |combiner| mapped.drain(&mut |_, line, count| combiner.write_lines(line, count)),
            )?;
        }
        let mut writer = RunWriter::new(file, 0);
        sorter.drain(&mut |partition, line, count| writer.write(partition, line, count))?;
        writer.finish_with_index(spec.reducers)
    }

    fn reduce(&self, mut file: &File) -> io::Result<()> {
        let (partition, partitions) = (self.index(), self.job.spec.reducers);
        let segment = |&attempt| Segment::MapOutput {
            path: self.output.attempt(self.job, attempt),
            partition,
            partitions,
        };
        self.pipe(
            "reducer",
            &self.job.spec.reducer,
            None,
            &mut |bytes| file.write_all(bytes),
            &mut |reducer| {
                let segments = self.maps.iter().map(segment).collect();
                merge(segments, &self.resources, &mut |line, count| reducer.write_lines(line, count))
            },
        )
    }

    /// Runs a user's command, with input from `feed` and output to `sink`.
    fn pipe(
        &self,
        role: &'static str,
        script: &OsStr,
        split: Option<&Split<'_>>,
        sink: Sink<'_>,
        feed: &mut dyn FnMut(&mut Program<'_>) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut command = self.command(script, split);
        let (timeout, cancelled) = (self.job.spec.task_timeout, self.resources.cancelled);
        let mut program = Program::start(role, &mut command, sink, timeout, cancelled)?;
        feed(&mut program)?;
        let stderr = program.finish()?;
        if !stderr.is_empty() {
            log(&format!("{}: the {role} wrote to stderr:{stderr}", self.job.describe(self.attempt.task)));
        }
        Ok(())
    }

    fn command(&self, script: &OsStr, split: Option<&Split<'_>>) -> Command {
        let mut command = Command::new("/bin/sh");
        command.arg("-c").arg(script).current_dir(&self.job.spec.directory);
        let (job, index) = (format!("{}_0001", self.job.id), self.index());
        let task = format!("{job}_{}_{index:06}", if split.is_some() { 'm' } else { 'r' });
        command.envs([
            ("mapreduce_job_id", format!("job_{job}")),
            ("mapreduce_job_maps", self.job.maps.to_string()),
            ("mapreduce_job_reduces", self.job.spec.reducers.to_string()),
            ("mapreduce_task_id", format!("task_{task}")),
            ("mapreduce_task_attempt_id", format!("attempt_{task}_{}", self.attempt.id)),
            ("mapreduce_task_ismap", split.is_some().to_string()),
            ("mapreduce_task_partition", index.to_string()),
        ]);
        if let Some((input, lines)) = split {
            command.env("mapreduce_map_input_file", &input.path).env("map_input_file", &input.path);
            command.env("mapreduce_map_input_start", lines.start.to_string());
            command.env("mapreduce_map_input_length", (lines.end - lines.start).to_string());
        }
        command
    }

    /// The task's number within its phase.
    fn index(&self) -> u32 {
        self.attempt.task.checked_sub(self.job.maps).unwrap_or(self.attempt.task)
    }
}
