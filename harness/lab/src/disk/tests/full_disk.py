"""Prepares files in a directory, and then evaluates each line of stdin and prints its result and the files."""

import errno
import os
import sys
import zlib


def main():
    os.chdir(sys.argv[1])
    files = {name: os.open(name, os.O_RDWR | os.O_CREAT, 0o644) for name in ["small", "sparse", "reserved", "empty"]}
    os.write(files["small"], b"a" * 100)
    os.ftruncate(files["sparse"], 20_000)
    os.posix_fallocate(files["reserved"], 0, 8192)
    for fd in files.values():
        os.fsync(fd)
    for line in sys.stdin:
        try:
            result = eval(line, {"os": os, **files})
        except OSError as error:
            result = errno.errorcode[error.errno]
        sizes = [os.fstat(fd).st_size for fd in files.values()]
        # Reading would cache pages in large units, which ext4 then allocates whole or not at all.
        sums = [zlib.crc32(os.pread(fd, 1 << 20, 0)) for fd in files.values() if line.startswith("'read'")]
        print(result, "|", sizes, sums, flush=True)


main()
