"""Hands out consecutive tickets at each desk. The first node counts them, and the others ask it."""

import socket
import socketserver
import sys
import threading

IP, PORT, PRIMARY, FALLBACK = sys.argv[1], int(sys.argv[2]), sys.argv[3], sys.argv[4] == "on"

lock = threading.Lock()
last: dict[bytes, int] = {}


def answer(request: bytes) -> int:
    """Answers `take DESK` with a new ticket, and `read DESK` with the last one."""
    function, desk = request.split()
    if IP != PRIMARY:
        try:
            with socket.create_connection((PRIMARY, PORT), timeout=0.1) as connection:
                connection.sendall(request)
                last[desk] = int(connection.makefile("rb").readline())
                return last[desk]
        except (OSError, ValueError):
            # The planted bug: a node that cannot reach the primary counts on by itself.
            if not FALLBACK:
                raise
    with lock:
        last[desk] = last.get(desk, 0) + (function == b"take")
        return last[desk]


class Handler(socketserver.StreamRequestHandler):
    """Answers one request. On any error it closes the connection without a reply."""

    def handle(self) -> None:
        try:
            self.wfile.write(b"%d\n" % answer(self.rfile.readline()))
        except (OSError, ValueError):
            pass


class Server(socketserver.ThreadingTCPServer):
    daemon_threads = True
    request_queue_size = 128


Server((IP, PORT), Handler).serve_forever()
