//! Makes the same random calls on a loop-mounted ext4 and on the simulated disk.
//!
//! Results and metadata must agree after each call. After each sync, a copy of ext4's backing file stands for a power
//! loss, and the model must allow what it holds. `ORDEAL_EXT4_SEEDS` sets the number of sequences, or a range.
//! A fixed list of calls is also made on a full disk.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, UNIX_EPOCH};

use nix::errno::Errno;
use nix::mount::{MsFlags, mount, umount};
use nix::sched::{CloneFlags, unshare};
use ordeal_base::threads::Lock;
use test_support::{Need, require};

use super::super::tree::{ROOT, Tree};
use super::super::{Disk, DiskFault, DiskModel, Piece};
use super::any_outcome;

const CALLS: usize = 50;
/// The kernel's defaults, except that reads change nothing and the journal commits only on request.
const MOUNT: &str = "mount -o loop,noatime,commit=600";
const PROBE: &str = "test $(id -u) = 0 && losetup -f && command -v mkfs.ext4 python3";

/// The process that makes the calls in one directory.
struct Caller(Child);

impl Caller {
    fn start(script: &str, dir: &Path, seed: u64) -> Caller {
        let mut command = Command::new("python3");
        command.args(["-S", "-c", script]).arg(dir).arg(seed.to_string());
        Caller(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap())
    }

    fn call(&mut self, line: &str) -> String {
        writeln!(self.0.stdin.as_mut().unwrap(), "{line}").unwrap();
        BufReader::new(self.0.stdout.as_mut().unwrap())
            .lines()
            .next()
            .expect("the caller has failed")
            .unwrap()
    }
}

impl Drop for Caller {
    fn drop(&mut self) {
        self.0.wait().unwrap();
    }
}

fn shell(dir: &Path, script: &str) {
    assert!(
        Command::new("sh").args(["-ec", script]).current_dir(dir).status().unwrap().success(),
        "{script}"
    );
}

/// Returns the inode of each path.
fn paths(tree: &Tree, dir: u64, prefix: &str) -> BTreeMap<String, u64> {
    let children = tree.entries(dir).into_iter().flatten();
    let below = children.flat_map(|(name, ino)| paths(tree, *ino, &format!("{prefix}/{}", name.display())));
    below.chain([(prefix.to_owned(), dir)]).collect()
}

fn metadata(tree: &Tree) -> Vec<String> {
    let describe = |(path, ino)| {
        let inode = tree.inode(ino).unwrap();
        let it = &inode.attributes;
        let chosen =
            Some(it.modified).filter(|time| *time < (UNIX_EPOCH + Duration::from_secs(10_000)).into());
        format!("{path} {:o} {} {chosen:?} {:?}", it.mode, inode.links, it.extended)
    };
    paths(tree, ROOT, "").into_iter().map(describe).collect()
}

/// Returns the runs of equal bytes in a file.
fn bytes(tree: &Tree, ino: u64) -> Vec<(u8, usize)> {
    let bytes = tree.file(ino).map(|file| file.read(0, usize::MAX)).unwrap_or_default();
    bytes.chunk_by(u8::eq).map(|same| (same[0], same.len())).collect()
}

/// Once the journal has ended, files lose their data independently.
fn allows(model: &Tree, real: &Tree) -> bool {
    let ends = model.journal.records.iter().map(|record| record.stamp).chain([u64::MAX]);
    ends.flat_map(|end| [(end, false), (end, true)]).any(|(end, keeps_times)| {
        let fixed = |file: u64| {
            move |piece| match piece {
                Piece::Record { stamp } => Some(stamp < end),
                Piece::Data { ino, .. } | Piece::Size { ino } if ino == file => None,
                _ => Some(piece == Piece::Times && keeps_times),
            }
        };
        let has_file =
            |(file, expected)| any_outcome(model, fixed(file), |it| bytes(it, file) == bytes(real, expected));
        any_outcome(model, fixed(0), |left| {
            let mut files = paths(left, ROOT, "").into_values().zip(paths(real, ROOT, "").into_values());
            metadata(left) == metadata(real) && files.all(has_file)
        })
    })
}

fn compare(work: &Path, seed: u64) {
    shell(work, &format!("cp empty live; {MOUNT} live real; rmdir real/lost+found; sync -f real"));
    let disk = Disk::mount_tree(&work.join("simulated"), Tree::new(DiskModel::Ext4), 1).unwrap();
    let (mut callers, mut log) = (
        ["real", "simulated"].map(|dir| Caller::start(include_str!("calls.py"), &work.join(dir), seed)),
        String::new(),
    );
    for number in 1..=CALLS {
        let [real, simulated] = callers.each_mut().map(|caller| caller.call(""));
        let call = real.split(" | ").next().unwrap();
        log += &format!("{call}\n");
        assert_eq!(real, simulated, "seed {seed}:\n{log}");
        if (call.contains("sync") && call.ends_with("ok")) || number == CALLS {
            shell(work, "cp live copy; mount -o loop copy crashed");
            let left = Tree::load(&work.join("crashed"), DiskModel::Ext4).unwrap();
            umount(&work.join("crashed")).unwrap();
            let files = Vec::from_iter(
                paths(&left, ROOT, "").into_iter().map(|(path, ino)| (path, bytes(&left, ino))),
            );
            assert!(
                allows(&disk.tree(), &left),
                "seed {seed}:\n{log}ext4 left {files:?}\n{:#?}",
                metadata(&left)
            );
        }
    }
    drop(callers);
    disk.unmount().unwrap();
    shell(work, "umount real; rm live copy");
}

/// Calls `test` with a directory that has the image `empty`, and a mount point for each disk.
fn with_ext4(test: impl FnOnce(&Path) + Send) {
    if !require(&[Need::SimulatedDisks, Need::Command(PROBE)]) {
        return;
    }
    let work = tempfile::tempdir().unwrap();
    let options = "-b 4096 -I 256 -m 0 -O ^fast_commit -E lazy_itable_init=0,lazy_journal_init=0";
    shell(
        work.path(),
        &format!("mkdir real simulated crashed; truncate -s 16M empty; mkfs.ext4 -q {options} empty"),
    );
    // The mounts end with the thread.
    std::thread::scope(|scope| {
        scope.spawn(|| {
            unshare(CloneFlags::CLONE_NEWNS).unwrap();
            mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_PRIVATE, None::<&str>)
                .unwrap();
            test(work.path());
        });
    });
}

#[test]
#[ignore = "long"]
fn the_model_agrees_with_ext4_and_allows_what_it_leaves() {
    let seeds = std::env::var("ORDEAL_EXT4_SEEDS").unwrap_or("20".to_owned());
    let (first, end) = seeds.split_once("..").unwrap_or(("0", &seeds));
    with_ext4(|work| (first.parse().unwrap()..end.parse().unwrap()).for_each(|seed| compare(work, seed)));
}

#[test]
#[ignore = "long"]
fn the_model_agrees_with_ext4_on_a_full_disk() {
    with_ext4(|work| {
        shell(work, &format!("{MOUNT} empty real"));
        let disk = Disk::mount_tree(&work.join("simulated"), Tree::new(DiskModel::Ext4), 1).unwrap();
        let mut callers =
            ["real", "simulated"].map(|dir| Caller::start(include_str!("full_disk.py"), &work.join(dir), 0));
        let mut agree = |call: &str, expected: &str| {
            let [real, simulated] = callers.each_mut().map(|caller| caller.call(call));
            assert_eq!(real, simulated, "{call}");
            assert_eq!(real.split(" | ").next(), Some(expected), "{call}");
        };
        agree("None", "None");
        // Large writes may leave a few blocks, which small ones then take.
        shell(
            &work.join("real"),
            "touch large rest; fallocate -l 16384 four; dd if=/dev/zero of=large bs=1M status=none 2>&- || sync -f .; \
             dd if=/dev/zero of=rest bs=4096 status=none 2>&- || sync -f .",
        );
        disk.inject(DiskFault::Full);
        for (call, expected) in [
            ("os.pwrite(small, b'b' * 50, 0)", "50"),
            ("os.pwrite(small, b'c' * 50, 100)", "50"),
            ("os.pwrite(small, b'd' * 5000, 150)", "3946"),
            ("os.pwrite(small, b'e', 4096)", "ENOSPC"),
            ("os.pwrite(sparse, b'f', 5000)", "ENOSPC"),
            ("os.ftruncate(sparse, 1 << 19)", "None"),
            ("os.pwrite(reserved, b'g' * 4096, 4096)", "4096"),
            ("os.posix_fallocate(reserved, 0, 8192)", "None"),
            ("os.posix_fallocate(sparse, 0, 4096)", "ENOSPC"),
            ("os.mkdir('directory')", "ENOSPC"),
            ("os.close(os.open('file', os.O_CREAT))", "None"),
            ("os.rename('file', 'renamed')", "None"),
            ("os.symlink('x' * 59, 'short')", "None"),
            ("os.symlink('x' * 60, 'long')", "ENOSPC"),
        ] {
            agree(call, expected);
        }
        shell(work, "rm real/four; sync -f real");
        disk.view().device.state.locked().free_blocks = Some(4);
        agree("os.pwrite(empty, b'h' * 20000, 0)", "16384");
        agree("os.pwrite(empty, b'i', 16384)", "ENOSPC");
        agree("'read'", "read");

        // A direct write is short too, and is no I/O error.
        disk.view().device.state.locked().free_blocks = Some(2);
        let direct =
            "os.write(os.open('renamed', os.O_WRONLY | os.O_DIRECT), __import__('mmap').mmap(-1, 16384))";
        assert_eq!(callers[1].call(direct).split(" | ").next(), Some("8192"));
        drop(callers);
        disk.unmount().unwrap();
    });
}

#[test]
#[ignore = "long"]
fn the_bytes_of_a_failed_write_cannot_be_read() {
    with_ext4(|work| {
        let dir = work.join("simulated");
        let disk = Disk::mount_tree(&dir, Tree::new(DiskModel::Ext4), 1).unwrap();
        shell(&dir, "head -c 16384 /dev/zero >written; truncate -s 16384 sparse");
        let fail_writes_to = |file: &str| {
            let is_unchanged = format!("cmp -s -n 16384 {file} /dev/zero");
            for size in [100, 5000, 16384] {
                shell(&dir, &is_unchanged);
                shell(
                    &dir,
                    &format!("! dd if=/dev/urandom of={file} bs={size} count=1 conv=notrunc 2>/dev/null"),
                );
                shell(&dir, &format!("timeout 10 sh -c 'until {is_unchanged}; do sleep 0.1; done'"));
            }
        };
        disk.inject(DiskFault::Full);
        fail_writes_to("sparse");
        disk.watch(Box::new(|_, _, _| Err(Errno::EIO)));
        fail_writes_to("written");
        disk.unmount().unwrap();
    });
}
