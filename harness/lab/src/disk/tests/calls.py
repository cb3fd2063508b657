"""Makes a seeded random call in the working directory for each line of stdin, and prints its result and all files."""

import ctypes
import errno
import os
import random
import stat
import sys
import time
import zlib

libc = ctypes.CDLL(None, use_errno=True)
libc.fallocate.argtypes = [ctypes.c_int, ctypes.c_int, ctypes.c_long, ctypes.c_long]
rng = random.Random(int(sys.argv[2]))
FILES = ["a", "b", "c", "d/a", "d/b"]
DIRS = ["d", "e", "d/e"]
OFFSETS = [0, 0, 100, 4096, 5000, 8192]
# Since Linux 6.13, a time that has been read changes with the next call. Before, it changes once a tick.
COARSE = [int(part) for part in os.uname().release.split(".")[:2]] < [6, 13]


def must(result):
    if result < 0:
        raise OSError(ctypes.get_errno(), "")


def using(path, flags, action):
    fd = os.open(path, flags | os.O_NOFOLLOW | os.O_NONBLOCK, 0o644)
    try:
        return action(fd)
    finally:
        os.close(fd)


def allocate(fd, mode, offset, length):
    # Kernels differ in whether a hole beyond the end changes the file's times.
    if mode != 3 or offset < os.fstat(fd).st_size:
        must(libc.fallocate(fd, mode, offset, length))


def unnamed(path, data):
    def fill(fd):
        os.write(fd, data)
        must(libc.linkat(-100, b"/proc/self/fd/%d" % fd, -100, path.encode(), 0x400))

    using(".", os.O_TMPFILE | os.O_WRONLY, fill)


def commit_after(change):
    """Commits the journal at once, while the writes that the change has started may still be in flight."""
    change()
    using(".", os.O_RDONLY, os.fsync)


def draw():
    """Returns a description and a function."""
    path, other = (rng.choice(FILES if rng.random() < 0.9 else DIRS) for _ in range(2))
    directory, offset, length = rng.choice(DIRS), rng.choice(OFFSETS), rng.choice([1, 300, 4096, 5000])
    data, mode, flag = bytes([rng.randrange(1, 256)]) * length, rng.choice([0, 0, 1, 3, 16]), rng.randrange(3)
    write = os.O_WRONLY | os.O_CREAT

    def replace():
        using(path, write | os.O_TRUNC, lambda fd: os.write(fd, data))

    def save():
        using(path, write | os.O_APPEND, lambda fd: os.write(fd, data))
        os.rename(path, other)

    calls = [
        (5, "write", lambda: using(path, write, lambda fd: os.pwrite(fd, data, offset))),
        (4, "append", lambda: using(path, write | os.O_APPEND, lambda fd: os.write(fd, data))),
        (2, "replace", replace),
        (1, "replace and fsync directory", lambda: commit_after(replace)),
        (1, "append, rename and fsync directory", lambda: commit_after(save)),
        (2, "truncate", lambda: using(path, os.O_WRONLY, lambda fd: os.ftruncate(fd, offset))),
        (2, "fallocate", lambda: using(path, write, lambda fd: allocate(fd, mode, offset, length))),
        (3, "fsync", lambda: using(path, os.O_RDONLY, os.fsync)),
        (3, "fdatasync", lambda: using(path, os.O_RDONLY, os.fdatasync)),
        (1, "fsync directory", lambda: using(".", os.O_RDONLY, os.fsync)),
        (3, "rename", lambda: os.rename(path, other)),
        (1, "renameat2", lambda: must(libc.renameat2(-100, path.encode(), -100, other.encode(), flag))),
        (1, "link", lambda: os.link(path, other, follow_symlinks=False)),
        (2, "unlink", lambda: os.unlink(path)),
        (2, "mkdir", lambda: os.mkdir(directory)),
        (0.5, "rmdir", lambda: os.rmdir(directory)),
        (0.3, "symlink", lambda: os.symlink("nowhere", path)),
        (0.5, "O_TMPFILE", lambda: unnamed(path, data)),
        (0.5, "chmod", lambda: os.chmod(path, 0o700 + flag)),
        (1, "utime", lambda: os.utime(path, (length, length), follow_symlinks=False)),
        (1, "setxattr", lambda: os.setxattr(path, "user.a", data[:20], flag)),
        (0.5, "removexattr", lambda: os.removexattr(path, "user.a")),
        (0.1, "long name", lambda: os.mkdir("n" * 256)),
    ]
    _, name, call = rng.choices(calls, [weight for weight, _, _ in calls])[0]
    return f"{name} {path} {other} {directory} offset={offset} length={length} mode={mode} flag={flag}", call


def walk(path):
    yield path
    if stat.S_ISDIR(os.lstat(path).st_mode):
        for name in sorted(os.listdir(path)):
            yield from walk(f"{path}/{name}")


def describe(path, times):
    it = os.lstat(path)
    words = [path, oct(it.st_mode), it.st_nlink, it.st_mtime if it.st_mtime < 10_000 else "recent"]
    if stat.S_ISREG(it.st_mode):
        words += [it.st_size, zlib.crc32(using(path, os.O_RDONLY, lambda fd: os.read(fd, 1 << 20)))]
    words += [os.getxattr(path, name) for name in os.listxattr(path, follow_symlinks=False)]
    before, times[path] = times.get(path), (it.st_ino, it.st_mtime_ns, it.st_ctime_ns)
    if before and before[0] == it.st_ino:
        words += ["modified"] * (before[1] != it.st_mtime_ns) + ["changed"] * (before[2] != it.st_ctime_ns)
    return " ".join(map(str, words))


def main():
    os.chdir(sys.argv[1])
    times = {}
    for _ in sys.stdin:
        time.sleep(0.011 * COARSE)
        description, call = draw()
        try:
            call()
            result = "ok"
        except OSError as error:
            result = errno.errorcode[error.errno]
        paths = list(walk("."))
        times = {path: times[path] for path in paths if path in times}
        print(f"{description}: {result}", *(describe(path, times) for path in paths), sep=" | ", flush=True)


main()
