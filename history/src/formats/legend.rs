//! What a reader knows about the way its file writes times and clients. The matcher, which numbers the processes,
//! makes a [`Notation`](crate::display::Notation) of it.

use std::path::Path;
use std::sync::Arc;

use rustc_hash::FxHashMap;

use super::{Form, TimeStyle, WrittenTimes};
use crate::display::ClientName;

/// The times and the clients of a table, or of several files.
#[derive(Default)]
pub(crate) struct Legend {
    pub(crate) times: WrittenTimes,
    pub(crate) processes: Vec<NamedProcess>,
}

/// A process of the lines, and the client that it stands for.
pub(crate) struct NamedProcess {
    pub(crate) process: Form,
    pub(crate) client: Arc<ClientName>,
}

/// Combines the legends of the files of one history.
#[derive(Default)]
pub(super) struct MergedLegend {
    times: WrittenTimes,
    /// The client of each process of all files so far. Each has its file.
    clients: Vec<ClientName>,
}

impl Legend {
    /// Describes a table. Process `n` stands for the client `clients[owners[n]]`.
    pub(super) fn of_table(
        times: WrittenTimes,
        processes: &[Form],
        owners: &[u32],
        clients: &[Form],
    ) -> Legend {
        let names = Vec::from_iter(clients.iter().map(|client| Arc::new(name_of(client))));
        let mut legend = Legend { times, processes: Vec::with_capacity(processes.len()) };
        for (process, &owner) in processes.iter().zip(owners) {
            let client = Arc::clone(&names[owner as usize]);
            legend.processes.push(NamedProcess { process: process.clone(), client });
        }
        legend
    }

    /// Describes a log of events by its first entries. `step_ns` is the step of its clock.
    pub(super) fn of_sample(style: TimeStyle, step_ns: u64, named_processes: &[Form]) -> Legend {
        let mut legend = Legend::default();
        legend.times.note(step_ns, Some(style));
        for process in named_processes {
            legend
                .processes
                .push(NamedProcess { process: process.clone(), client: Arc::new(name_of(process)) });
        }
        legend
    }

    /// Describes a log of events, whose processes are its clients.
    pub(super) fn of_events(style: Option<TimeStyle>) -> Legend {
        let mut legend = Legend::default();
        legend.times.note(0, style);
        legend
    }
}

impl MergedLegend {
    /// Returns the number of processes so far.
    pub(super) fn processes(&self) -> usize {
        self.clients.len()
    }

    /// Adds a file with the times and the processes of its lines.
    pub(super) fn add(
        &mut self,
        path: &Path,
        legend: &Legend,
        times_ns: impl Iterator<Item = u64>,
        processes: &[Form],
    ) {
        for time_ns in times_ns {
            self.times.note(time_ns, Some(legend.times.style_at(time_ns)));
        }
        let file: Arc<str> = path.to_string_lossy().into();
        let known: FxHashMap<&Form, &ClientName> =
            legend.processes.iter().map(|named| (&named.process, &*named.client)).collect();
        for process in processes {
            let client = known.get(process).map_or_else(|| name_of(process), |&client| client.clone());
            self.clients.push(ClientName { file: Some(Arc::clone(&file)), ..client });
        }
    }

    /// `processes` are those that were added, as the merged lines call them. A client keeps its file only if it has no
    /// name, or if another file has the same.
    pub(super) fn finish(self, processes: &[Form]) -> Legend {
        let mut files: FxHashMap<&str, Vec<&str>> = FxHashMap::default();
        for client in &self.clients {
            if let (Some(name), Some(file)) = (&client.name, &client.file) {
                let files = files.entry(name).or_default();
                if files.last() != Some(&&**file) {
                    files.push(file);
                }
            }
        }
        let mut named = Vec::new();
        for (process, client) in processes.iter().zip(&self.clients) {
            let mut client = client.clone();
            if client.text().is_some_and(|name| files[name].len() == 1) {
                client.file = None;
            }
            named.push(NamedProcess { process: process.clone(), client: Arc::new(client) });
        }
        Legend { times: self.times, processes: named }
    }
}

fn name_of(client: &Form) -> ClientName {
    let name = match client.name() {
        _ if client.is_nil() => None,
        Some(name) => Some(name.to_owned()),
        None => Some(client.to_string()),
    };
    ClientName { name, file: None }
}
