//! Records in ZooKeeper's Jute encoding.

#[derive(Default)]
pub(super) struct Record(pub(super) Vec<u8>);

impl Record {
    /// Begins a request. The session puts its id in front.
    pub(super) fn request(opcode: i32, path: &str) -> Record {
        Record::default().int(opcode).buffer(path.as_bytes())
    }

    /// Begins a step of a `multi`: its type, that it is not the end, and an unused error code.
    pub(super) fn step(self, opcode: i32, path: &str) -> Record {
        self.int(opcode).raw(&[0]).int(-1).buffer(path.as_bytes())
    }

    pub(super) fn raw(mut self, bytes: &[u8]) -> Record {
        self.0.extend(bytes);
        self
    }

    pub(super) fn int(self, number: i32) -> Record {
        self.raw(&number.to_be_bytes())
    }

    pub(super) fn buffer(self, bytes: &[u8]) -> Record {
        self.int(i32::try_from(bytes.len()).expect("values are far below 2 GiB")).raw(bytes)
    }
}
