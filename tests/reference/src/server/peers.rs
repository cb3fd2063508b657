//! Messages between nodes, as JSON over UDP. Raft tolerates their loss, and no connection has to recover after a partition.

use std::io;
use std::net::{IpAddr, UdpSocket};
use std::sync::mpsc::Sender;
use std::thread;

use crate::config::Config;
use crate::input::Input;
use crate::raft::Envelope;

const PORT: u16 = 4001;
const DATAGRAM_BYTES_MAX: usize = 1 << 16;

pub struct Peers {
    socket: UdpSocket,
    addresses: Vec<IpAddr>,
}

impl Peers {
    pub fn listen(config: &Config, inputs: Sender<Input>) -> io::Result<Peers> {
        let socket = UdpSocket::bind((config.address(config.id), PORT))?;
        let incoming = socket.try_clone()?;
        thread::spawn(move || {
            let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
            loop {
                if let Ok(length) = incoming.recv(&mut buffer)
                    && let Ok(envelope) = serde_json::from_slice(&buffer[..length])
                    && inputs.send(Input::Peer(envelope)).is_err()
                {
                    return;
                }
            }
        });
        Ok(Peers { socket, addresses: config.addresses.clone() })
    }

    pub fn send(&self, envelope: &Envelope) {
        let datagram = serde_json::to_vec(envelope).expect("a message is valid JSON");
        // An error is one more way to lose the message.
        let _sent = self.socket.send_to(&datagram, (self.addresses[envelope.to.0 - 1], PORT));
    }
}
