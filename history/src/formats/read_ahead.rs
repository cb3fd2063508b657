//! Parses the lines of a Jepsen history on a second thread, while the caller interprets earlier ones.
//!
//! A stream need not be `Send`, so the caller's thread reads it and passes on chunks of bytes. It reads a
//! chunk only after it has interpreted the lines of an earlier one, which bounds the memory. Lines and errors
//! arrive in the order of the file.

use std::io::{self, Cursor, Read};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;

use super::Format;
use super::error::ParseError;
use super::jepsen::dialect::Dialect;
use super::jepsen::line::Line;
use super::jepsen::{self, Lines};

/// Like [`jepsen::lines`], for a caller that reads the whole stream.
pub(super) fn lines(mut stream: Box<dyn Read>, format: Format, dialect: Dialect) -> Box<dyn Lines> {
    // A stream that ends within one chunk is parsed sooner than a thread starts.
    let mut head = Vec::new();
    let stream: Box<dyn Read> = match stream.by_ref().take(CHUNK_BYTES as u64).read_to_end(&mut head) {
        Ok(CHUNK_BYTES) => Box::new(Cursor::new(head).chain(stream)),
        end => return jepsen::lines(Cursor::new(head).chain(End(end.err())), format, dialect),
    };
    if thread::available_parallelism().is_ok_and(|cores| cores.get() > 1) {
        let (chunks, chunk_receiver) = channel();
        let (spares, spare_receiver) = channel();
        let (sender, messages) = channel();
        let bytes = Chunks { receiver: chunk_receiver, sender: sender.clone(), current: Cursor::default() };
        let parser = thread::Builder::new().name("parser".to_owned());
        let dialect = dialect.clone();
        if parser.spawn(move || parse(bytes, format, dialect, &spare_receiver, &sender)).is_ok() {
            let mut ahead = Ahead {
                stream,
                chunks: Some(chunks),
                spares,
                messages,
                batch: Vec::new(),
                next: 0,
                end: None,
            };
            (0..CHUNKS_AHEAD).for_each(|_| ahead.feed(Vec::new()));
            return Box::new(ahead);
        }
    }
    jepsen::lines(stream, format, dialect)
}

const CHUNK_BYTES: usize = 128 << 10;

/// Enough to keep the parser busy while the other thread is briefly delayed.
const CHUNKS_AHEAD: usize = 8;

const BATCH_LINES: usize = 1024;

/// A message from the parser to the caller's thread.
enum Message {
    Lines(Vec<Line>),
    /// This chunk is used up, and another may be read.
    Consumed(Vec<u8>),
    Failed(ParseError),
    /// The end of the stream, with [`Lines::omitted`].
    End(Option<String>),
}

/// The end of a stream, with the error that ended it.
struct End(Option<io::Error>);

impl Read for End {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        self.0.take().map_or(Ok(0), Err)
    }
}

/// The caller's side. Dropping it ends the parser.
struct Ahead {
    stream: Box<dyn Read>,
    /// `None` once the stream has ended.
    chunks: Option<Sender<io::Result<Vec<u8>>>>,
    /// Returns batches for reuse, so that the parser frees what it allocated.
    spares: Sender<Vec<Line>>,
    messages: Receiver<Message>,
    batch: Vec<Line>,
    next: usize,
    end: Option<Option<String>>,
}

impl Ahead {
    fn feed(&mut self, mut chunk: Vec<u8>) {
        let Some(chunks) = &self.chunks else { return };
        chunk.resize(CHUNK_BYTES, 0);
        let read = loop {
            match self.stream.read(&mut chunk) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                read => break read,
            }
        };
        let has_more = matches!(read, Ok(1..));
        chunk.truncate(*read.as_ref().unwrap_or(&0));
        // The parser stops listening at its first error.
        if chunks.send(read.map(|_| chunk)).is_err() || !has_more {
            self.chunks = None;
        }
    }
}

impl Lines for Ahead {
    fn read(&mut self, line: &mut Line) -> Result<bool, ParseError> {
        while self.next == self.batch.len() {
            if self.end.is_some() {
                return Ok(false);
            }
            match self.messages.recv().expect("the parser reports how it ends") {
                Message::Lines(batch) => {
                    self.next = 0;
                    let _parser_has_ended = self.spares.send(std::mem::replace(&mut self.batch, batch));
                }
                Message::Consumed(chunk) => self.feed(chunk),
                Message::Failed(error) => {
                    self.end = Some(None);
                    return Err(error);
                }
                Message::End(omitted) => self.end = Some(omitted),
            }
        }
        std::mem::swap(line, &mut self.batch[self.next]);
        self.next += 1;
        Ok(true)
    }

    fn omitted(&self) -> Option<String> {
        self.end.clone().flatten()
    }
}

/// The parser's view of the stream.
struct Chunks {
    receiver: Receiver<io::Result<Vec<u8>>>,
    sender: Sender<Message>,
    current: Cursor<Vec<u8>>,
}

impl Read for Chunks {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.current.position() == self.current.get_ref().len() as u64 {
            let Ok(chunk) = self.receiver.recv() else { return Ok(0) };
            let consumed = std::mem::replace(&mut self.current, Cursor::new(chunk?));
            let _caller_has_left = self.sender.send(Message::Consumed(consumed.into_inner()));
        }
        self.current.read(buffer)
    }
}

fn parse(
    bytes: Chunks,
    format: Format,
    dialect: Dialect,
    spares: &Receiver<Vec<Line>>,
    sender: &Sender<Message>,
) {
    // Long lines end a batch early, so that its memory stays in proportion to a chunk.
    let read_bytes = std::cell::Cell::new(0);
    let mut lines = jepsen::lines(Counted { inner: bytes, count: &read_bytes }, format, dialect);
    loop {
        let mut batch = spares.try_recv().unwrap_or_default();
        batch.resize_with(BATCH_LINES, Line::default);
        let (mut count, mut end) = (0, None);
        read_bytes.set(0);
        while count < BATCH_LINES && read_bytes.get() <= CHUNK_BYTES && end.is_none() {
            match lines.read(&mut batch[count]) {
                Ok(true) => count += 1,
                Ok(false) => end = Some(Message::End(lines.omitted())),
                Err(error) => end = Some(Message::Failed(error)),
            }
        }
        batch.truncate(count);
        if sender.send(Message::Lines(batch)).is_err() || end.map(|end| sender.send(end)).is_some() {
            return;
        }
    }
}

/// Adds the bytes that are read to a counter.
struct Counted<'a> {
    inner: Chunks,
    count: &'a std::cell::Cell<usize>,
}

impl Read for Counted<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.inner.read(buffer).inspect(|read| self.count.set(self.count.get() + read))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Broken;

    impl Read for Broken {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            Err(io::Error::other("the disk failed"))
        }
    }

    /// Returns every line and how the reading ended, as text.
    fn transcript(mut lines: Box<dyn Lines>) -> Vec<String> {
        let (mut all, mut line) = (Vec::new(), Line::default());
        loop {
            match lines.read(&mut line) {
                Ok(true) => all.push(format!("{line:?}")),
                end => return [all, vec![format!("{end:?}")]].concat(),
            }
        }
    }

    #[test]
    fn lines_and_errors_are_those_of_a_single_thread() {
        let line = |at: usize| {
            format!("{{:process {at}, :type :ok, :f :read,\n :value \"{}\"}}\n", "x".repeat(at % 99))
        };
        let long = format!("{{:type :ok, :value \"{}\"}}", "y".repeat(2 * CHUNKS_AHEAD * CHUNK_BYTES));
        let body: String = (0..20_000).map(line).collect();
        for text in [String::new(), format!("[{body}{long}{body}]"), format!("{body}{{:type 1}}{body}")] {
            let stream = || Box::new(Cursor::new(text.clone()));
            assert!(
                transcript(lines(stream(), Format::Jepsen, Dialect::default()))
                    == transcript(jepsen::lines(stream(), Format::Jepsen, Dialect::default()))
            );
        }
        for text in [line(1), body] {
            let stream = || Box::new(Cursor::new(text.clone()).chain(Broken));
            let failed = transcript(lines(stream(), Format::Jepsen, Dialect::default()));
            assert!(failed.last().unwrap().contains("the disk failed"));
            assert!(failed == transcript(jepsen::lines(stream(), Format::Jepsen, Dialect::default())));
        }
    }
}
