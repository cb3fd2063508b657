//! Crash points of the network, as observed by a TCP connection.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};

use ordeal_base::threads::Lock;
use ordeal_lab::LabKind;
use ordeal_lab::net::kernel::turns::{Claim, Disposition, TurnPoint, TurnWatcher};
use test_support::Need;

use super::heals::{connect, is_silent, within};
use super::{nodes, skip_if, wait_until};

/// Above every port that Linux gives to an outgoing connection.
const PORT: u16 = 61_616;

/// Whether the point has been reached, and what becomes of its bytes.
#[derive(Clone)]
struct Hold(Arc<Mutex<(bool, Disposition)>>);

/// Claims the end of the next bulk turn on [`PORT`] for each hold that it is given.
#[derive(Default)]
struct Watcher(Mutex<Option<Hold>>);

impl TurnWatcher for Watcher {
    fn offer(&self, point: TurnPoint) -> Option<Box<dyn Claim>> {
        let hold = self.0.locked().take_if(|_| point.to_string() == format!("{PORT}/bulk end"))?;
        Some(Box::new(hold))
    }
}

impl Claim for Hold {
    fn reach(&mut self) {
        self.0.locked().0 = true;
    }

    fn disposition(&self) -> Disposition {
        self.0.locked().1
    }
}

/// All but the last byte arrive. That one follows after a release, and never if its sender has crashed.
pub fn held() {
    skip_if(Need::PacketFaults.unmet());
    let lab = ordeal_lab::open(LabKind::Kernel, &nodes(2)).unwrap();
    let listener = within(lab.as_ref(), 2, || TcpListener::bind(("10.77.0.2", PORT)).unwrap());
    // The watch sees the handshake of the second connection only.
    let mut earlier = Some(within(lab.as_ref(), 1, || connect(&listener)));
    let watcher = Arc::new(Watcher::default());
    lab.watch_turns(Arc::<Watcher>::clone(&watcher)).unwrap();
    // It fits into the first congestion window, so no delay of the sender can look like its end.
    let message = Vec::from_iter((0..=250).cycle().take(9_000));
    for disposition in [Disposition::Release, Disposition::Sever] {
        let hold = Hold(Arc::new(Mutex::new((false, Disposition::Hold))));
        *watcher.0.locked() = Some(hold.clone());
        let (mut client, mut server) =
            earlier.take().unwrap_or_else(|| within(lab.as_ref(), 1, || connect(&listener)));
        client.write_all(&message).unwrap();
        wait_until("the end is held", || hold.0.locked().0);
        let mut received = vec![0; message.len()];
        let (most, last) = received.split_at_mut(message.len() - 1);
        server.read_exact(most).unwrap();
        assert!(is_silent(&server), "{disposition:?}");

        hold.0.locked().1 = disposition;
        if disposition == Disposition::Sever {
            assert_eq!(server.read(last).unwrap_err().kind(), ErrorKind::ConnectionReset);
        } else {
            server.read_exact(last).unwrap();
            assert_eq!(received, message);
        }
    }
}
