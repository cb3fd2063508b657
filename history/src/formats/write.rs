//! One writer for all writable formats.

use std::fs::{File, OpenOptions};
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};

use super::binary::write::BinaryWriter;
use super::error::{FormatError, io_error};
use super::jepsen::export::{Export, Shape};
use super::jepsen::line::Line;
use super::jepsen::losses::Losses;
use super::jepsen::order::InOrder;
use super::jsonl::{Header, line_of};
use super::record::Record;
use super::{Format, final_reads};

/// Writes a file in a format.
pub struct Writer {
    path: PathBuf,
    target: Target,
    skipped_faults: usize,
    lines: usize,
    losses: Losses,
}

enum Target {
    Jsonl(BufWriter<File>),
    Binary(BinaryWriter),
    Foreign { file: BufWriter<File>, order: InOrder, export: Export },
}

impl Writer {
    /// Creates the file, which must not exist yet.
    ///
    /// # Errors
    /// [`FormatError`] if the file cannot be created or the format is read-only.
    pub fn create(path: &Path, format: Format, header: &Header) -> Result<Self, FormatError> {
        let target = match Shape::of(format) {
            _ if format == Format::Binary => Target::Binary(BinaryWriter::create(path, header)?),
            _ if format == Format::Ordeal => {
                let mut file = create(path)?;
                let mut line = serde_json::to_vec(header)
                    .map_err(|error| io_error(path, std::io::Error::from(error)))?;
                line.push(b'\n');
                file.write_all(&line).map_err(|error| io_error(path, error))?;
                Target::Jsonl(file)
            }
            Some(shape) => Target::Foreign {
                file: create(path)?,
                order: InOrder::default(),
                export: Export::new(shape, final_reads::noted(header)),
            },
            None => {
                let detail = format!("{format} can be read, but not written");
                return Err(FormatError::Unwritable { path: path.to_owned(), detail });
            }
        };
        Ok(Writer { path: path.to_owned(), target, skipped_faults: 0, lines: 0, losses: Losses::default() })
    }

    /// Adds a record.
    ///
    /// # Errors
    /// [`FormatError`].
    pub fn push(&mut self, record: Record) -> Result<(), FormatError> {
        let io = |error| io_error(&self.path, error);
        match &mut self.target {
            Target::Jsonl(file) => match record {
                Record::Event(event) => file.write_all(&line_of(&event)).map_err(io),
                Record::Fault(_) => {
                    self.skipped_faults += 1;
                    Ok(())
                }
            },
            Target::Binary(writer) => writer.push(&record),
            Target::Foreign { order, .. } => {
                let ready = order.push(record).map_err(|detail| unwritable(&self.path, detail))?;
                self.export(&ready)
            }
        }
    }

    fn export(&mut self, records: &[Record]) -> Result<(), FormatError> {
        for record in records {
            let Target::Foreign { export, .. } = &mut self.target else { break };
            let line = export.line(record).map_err(|detail| unwritable(&self.path, detail))?;
            self.push_line(line)?;
        }
        Ok(())
    }

    /// Adds an entry of any model to a file in one of Jepsen's formats.
    pub(super) fn push_line(&mut self, line: Line) -> Result<(), FormatError> {
        let Target::Foreign { file, export, .. } = &mut self.target else {
            let detail = "this format holds only keys and transactions; jepsen and elle hold every model";
            return Err(unwritable(&self.path, detail.to_owned()));
        };
        self.losses.add(export.shape, &line);
        let text = export.shape.print(line, self.lines).map_err(|detail| unwritable(&self.path, detail))?;
        self.lines += 1;
        file.write_all(text.as_bytes()).map_err(|error| io_error(&self.path, error))
    }

    /// Completes and syncs the file. Returns warnings about records that the format cannot hold.
    ///
    /// # Errors
    /// [`FormatError`].
    pub fn finish(mut self) -> Result<Vec<String>, FormatError> {
        if let Target::Foreign { order, .. } = &mut self.target {
            let rest = order.rest();
            self.export(&rest)?;
        }
        let io = |error| io_error(&self.path, error);
        match &mut self.target {
            Target::Jsonl(file) => {
                file.flush().map_err(io)?;
                file.get_ref().sync_all().map_err(io)?;
            }
            Target::Binary(writer) => writer.sync()?,
            Target::Foreign { file, export, .. } => {
                file.write_all(export.shape.end(self.lines).as_bytes()).map_err(io)?;
                file.flush().map_err(io)?;
                file.get_ref().sync_all().map_err(io)?;
            }
        }
        let skipped_faults = (self.skipped_faults > 0).then(|| {
            format!("{} faults are left out: this format has no place for them", self.skipped_faults)
        });
        Ok(skipped_faults.into_iter().chain(self.losses.warning()).collect())
    }
}

fn unwritable(path: &Path, detail: String) -> FormatError {
    FormatError::Unwritable { path: path.to_owned(), detail }
}

fn create(path: &Path) -> Result<BufWriter<File>, FormatError> {
    let open = OpenOptions::new().write(true).create_new(true).open(path);
    open.map(BufWriter::new).map_err(|error| io_error(path, error))
}
