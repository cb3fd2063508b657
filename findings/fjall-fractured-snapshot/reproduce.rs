//! One thread commits transactions that give `a` and `z` the same value. Another looks for a snapshot in which they
//! differ. Exits with 1 if it finds one.
//!
//! Use this as `src/main.rs` of a crate that depends on `fjall = "=3.1.13"`. The argument is a new directory.

use std::time::{Duration, Instant};
use std::{process, thread};

use fjall::{KeyspaceCreateOptions, OptimisticTxDatabase, PersistMode, Readable};

fn main() {
    let db = OptimisticTxDatabase::builder(std::env::args().nth(1).expect("a directory")).open().unwrap();
    // A small memtable, so that flushes and compactions run all the time.
    let kv = db.keyspace("kv", || KeyspaceCreateOptions::default().max_memtable_size(4096)).unwrap();

    let (writer_db, writer_kv) = (db.clone(), kv.clone());
    thread::spawn(move || {
        for round in 0..=u64::MAX {
            let mut txn = writer_db.write_tx().unwrap().durability(Some(PersistMode::SyncAll));
            txn.insert(&writer_kv, "a", round.to_string());
            txn.insert(&writer_kv, "z", round.to_string());
            // A larger transaction takes longer to apply.
            for index in 0..200 {
                txn.insert(&writer_kv, format!("m{index}"), "");
            }
            txn.commit().unwrap().unwrap();
        }
    });

    let start = Instant::now();
    while start.elapsed() < Duration::from_secs(30) {
        let snapshot = db.read_tx();
        let (a, z) = (snapshot.get(&kv, "a").unwrap(), snapshot.get(&kv, "z").unwrap());
        if a != z {
            let [a, z] = [a, z].map(|value| value.map(|value| String::from_utf8_lossy(&value).into_owned()));
            println!("one snapshot has a = {a:?} and z = {z:?}");
            process::exit(1);
        }
        thread::sleep(Duration::from_micros(100));
    }
    println!("no anomaly");
    process::exit(0)
}
