//! Ports that stay with their test.

use std::net::{TcpListener, TcpStream};

/// Listens on a free port of the loopback interface, which the kernel gives to nobody else until this process ends.
///
/// Tests close a listener to get an address that refuses connections, or to start a server there. An ordinary port would
/// then be free, and a server of another test could answer on it.
///
/// # Panics
/// If there is no free port.
#[must_use]
pub fn reserved_listener() -> TcpListener {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let _client = TcpStream::connect(listener.local_addr().expect("an address")).expect("a connection");
    // An accepted socket keeps the port in use, but lets a listener with `SO_REUSEADDR` bind it by its number.
    std::mem::forget(listener.accept().expect("that connection"));
    listener
}
