"""Types at a shell behind the command in the arguments, and fails unless it behaves as under ssh."""

import os
import pty
import signal
import sys
import termios

signal.alarm(120)
pid, terminal = pty.fork()
if pid == 0:
    os.system("stty rows 31 cols 97")
    os.execv(sys.argv[1], [*sys.argv[1:], "env", "--default-signal", "PS1=ready>", "sh"])


def expect(keys, answer):
    os.write(terminal, keys)
    seen = b""
    while answer not in seen:
        seen += os.read(terminal, 4096)
        print(seen, flush=True)


expect(b"", b"ready>")
expect(b"stty size\n", b"31 97\r\nready>")
expect(b"cat -n\n", b"-n\r\n")
expect(b"ping\n", b"1\tping")
expect(b"\x03", b"ready>")
expect(b"echo last$?; exit 7\n", b"last130")
assert os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) == 7
assert termios.tcgetattr(terminal)[3] & termios.ECHO, "the terminal is restored"
