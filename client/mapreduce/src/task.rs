//! Executes one attempt under the Hadoop Streaming contract, and makes its file durable.
//!
//! ```text
//! map      split ─▶ mapper ─▶ [sort ─▶ combiner] ─▶ partition and sort ─▶ file
//! map only split ─▶ mapper ─▶ file
//! reduce   one partition of each map's file ─▶ merge ─▶ reducer ─▶ file
//! ```

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::ops::Range;
use std::process::Command;

use flate2::Compression;
use flate2::write::GzEncoder;

use crate::environment::Environment;
use crate::error::about;
use crate::input::Input;
use crate::job::{Job, Output, sync};
use crate::lines::Lines;
use crate::merge::{Resources, RunWriter, Segment, merge};
use crate::program::{CHUNK_BYTES, Program, Sink};
use crate::properties::Streaming;
use crate::sort::Sorter;
use crate::state::Attempt;
use crate::stderr::Counters;
use crate::{log, mutant};

pub(crate) struct Task<'a> {
    pub job: &'a Job,
    pub streaming: &'a Streaming,
    pub environment: &'a Environment,
    pub output: &'a Output,
    pub attempt: &'a Attempt,
    /// For a reduce task, the committed attempt of each map.
    pub maps: &'a [u64],
    pub resources: Resources<'a>,
}

/// A map task's input file and the byte range of its lines.
type Split<'a> = (&'a Input, Range<u64>);

impl Task<'_> {
    pub fn run(&self) -> io::Result<Counters> {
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
        let result = result
            .and_then(|counters| file.sync_all().and_then(|()| sync(self.resources.dir)).map(|()| counters));
        result.inspect_err(|_| drop(fs::remove_file(&path)))
    }

    fn map(&self, input: &Input, range: Range<u64>, file: &File) -> io::Result<Counters> {
        let (spec, Streaming { shuffle, mapper_output, combiner_output, .. }) =
            (&self.job.spec, self.streaming);
        let (mut source, lines) = input.open(range)?;
        let split = (input, lines);
        let mut run_mapper = |sink: Sink<'_>| {
            let counters = self.pipe("mapper", &spec.mapper, Some(&split), sink, &mut |mapper| {
                let (mut chunk, mut last) = (vec![0; CHUNK_BYTES], b'\n');
                while let count @ 1.. = source.read(&mut chunk).map_err(about("cannot read the input"))? {
                    mapper.write(&chunk[..count])?;
                    last = chunk[count - 1];
                }
                if last == b'\n' { Ok(()) } else { mapper.write(b"\n") }
            })?;
            input.check_unchanged().map(|()| counters)
        };
        if spec.reducers == 0 {
            return self.write_part(file, &mut run_mapper);
        }
        // A combiner has a sorter on either side, since nothing forces it to keep its output in order.
        let (resources, partitions) = match spec.combiner {
            Some(_) => (Resources { memory: self.resources.memory / 2, ..self.resources }, 1),
            None => (self.resources, spec.reducers),
        };
        let mut sorter = Sorter::new(shuffle, mapper_output, partitions, resources)?;
        let mut counters = run_mapper(&mut |bytes| sorter.write(bytes))?;
        if let Some(combiner) = &spec.combiner {
            let combined = Sorter::new(shuffle, combiner_output, spec.reducers, resources)?;
            let mut mapped = std::mem::replace(&mut sorter, combined);
            counters.merge(&self.pipe(
                "combiner",
                combiner,
                Some(&split),
                &mut |bytes| sorter.write(bytes),
                &mut |combiner| {
                    mapped.drain(&mut |_, record, count| combiner.write_records(shuffle, record, count))
                },
            )?);
        }
        let mut writer = RunWriter::new(file, 0);
        sorter.drain(&mut |partition, record, count| writer.write(partition, record, count))?;
        writer.finish_with_index(spec.reducers).map(|()| counters)
    }

    fn reduce(&self, file: &File) -> io::Result<Counters> {
        let (partition, partitions) = (self.index(), self.job.spec.reducers);
        let segment = |&attempt| Segment::MapOutput {
            path: self.output.attempt(self.job, attempt),
            partition,
            partitions,
        };
        self.write_part(file, &mut |sink| {
            self.pipe("reducer", &self.job.spec.reducer, None, sink, &mut |reducer| {
                let (segments, shuffle) = (self.maps.iter().map(segment).collect(), &self.streaming.shuffle);
                merge(segments, &self.resources, &mut |record, count| {
                    reducer.write_records(shuffle, record, count)
                })
            })
        })
    }

    /// Stores the output of the job's last program, which `run` passes to a sink.
    fn write_part(
        &self,
        mut file: &File,
        run: &mut dyn FnMut(Sink<'_>) -> io::Result<Counters>,
    ) -> io::Result<Counters> {
        let mut gzip = self.streaming.is_gzipped.then(|| GzEncoder::new(file, Compression::default()));
        let out: &mut dyn Write = if let Some(gzip) = &mut gzip { gzip } else { &mut file };
        let counters = match &self.streaming.final_output {
            None => run(&mut |bytes| out.write_all(bytes))?,
            Some((format, separator)) => {
                let mut lines = Lines::default();
                let mut reformat = |lines: &mut Lines, bytes: &[u8]| {
                    let mut text = Vec::new();
                    lines.feed(bytes, |line| {
                        let (key, value) = format.split(line);
                        [key, separator, value, b"\n"].iter().for_each(|piece| text.extend_from_slice(piece));
                    })?;
                    out.write_all(&text)
                };
                let counters = run(&mut |bytes| reformat(&mut lines, bytes))?;
                let ending = lines.ending();
                reformat(&mut lines, ending).map(|()| counters)?
            }
        };
        gzip.map(GzEncoder::finish).transpose().map(|_| counters)
    }

    /// Runs a user's command, with input from `feed` and output to `sink`.
    fn pipe(
        &self,
        role: &'static str,
        script: &OsStr,
        split: Option<&Split<'_>>,
        sink: Sink<'_>,
        feed: &mut dyn FnMut(&mut Program<'_>) -> io::Result<()>,
    ) -> io::Result<Counters> {
        self.job.check_programs(role)?;
        let mut command = self.command(script, split);
        let (timeout, cancelled) = (self.job.spec.task_timeout, self.resources.cancelled);
        let mut program = Program::start(role, &mut command, sink, timeout, cancelled)?;
        program.exit_is_failure = self.streaming.exit_is_failure;
        feed(&mut program)?;
        let (stderr, counters) = program.finish()?;
        self.job.check_programs(role)?;
        if !stderr.is_empty() {
            log(&format!("{}: the {role} wrote to stderr:{stderr}", self.job.describe(self.attempt.task)));
        }
        Ok(counters)
    }

    fn command(&self, script: &OsStr, split: Option<&Split<'_>>) -> Command {
        let mut command = Command::new("/bin/sh");
        command.arg("-c").arg(script).current_dir(&self.job.spec.directory);
        command.env_clear().envs(self.environment.for_program());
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
