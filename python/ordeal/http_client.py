"""A base class for the client of a server with an HTTP API (docs/python.md).

An operation has *failed* only if nothing that it sent can have changed the server: each of its requests was a read,
was never sent, or got a status that the user has declared a refusal. After any other error its outcome is *unknown*.
No request is sent twice, and no redirect is followed.
"""

from __future__ import annotations

import io
import json
import select
import socket
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException, HTTPMessage, HTTPResponse
from typing import Any, NamedTuple
from urllib.parse import quote, urlencode

from .channel import encode_in_order
from .errors import Failed, Unknown

READ_METHODS = ("GET", "HEAD")
# What a path may contain as it is. With `%` among them, a path that is already encoded stays the same.
URL_CHARACTERS = "%/?&=:@!$'()*+,;"
# Reports group errors by their text, so it is kept short.
ERROR_LENGTH_MAX = 120


class HttpReply(NamedTuple):
    """A complete response."""

    status: int
    headers: HTTPMessage
    body: bytes

    @property
    def ok(self) -> bool:
        """Whether the status is 2xx."""
        return 200 <= self.status < 300

    @property
    def text(self) -> str:
        """The body as UTF-8."""
        return self.body.decode(errors="replace")

    def json(self) -> Any:
        """Parses the body."""
        return json.loads(self.body)


class HttpClient:
    """Holds a connection to one node. A subclass has a method for each operation, which calls `request`."""

    def __init__(self, host: str, port: int, timeout: float) -> None:
        self.host = host
        self.port = port
        self.timeout = timeout
        self._connection: HTTPConnection | None = None
        # These two describe the requests of the current operation.
        self._has_read = False
        self._may_have_written = False

    def request(
        self,
        method: str,
        path: str,
        body: str | bytes | None = None,
        *,
        json: object = None,
        query: Mapping[str, object] | None = None,
        headers: Mapping[str, str] | None = None,
        accept: Collection[int] = (),
        refused: Collection[int] = (),
        read_only: bool | None = None,
    ) -> HttpReply:
        """Sends one request, and returns its reply if the status is 2xx or in `accept`.

        Otherwise it raises `Failed` or `Unknown`. `refused` has the statuses with which the server promises that the
        request had no effect. `read_only` says whether the request changes nothing, as is assumed of GET and HEAD.

        A body with neither a length nor chunks ends where the connection closes, so a crash can cut it short unnoticed.
        """
        method = method.upper()
        if read_only is None:
            read_only = method in READ_METHODS
        if json is not None:
            if body is not None:
                raise TypeError("a request has either `body` or `json`")
            body = encode_in_order(json)
            headers = {"Content-Type": "application/json", **(headers or {})}
        if isinstance(body, str):
            body = body.encode()
        target = _target(path, query)

        connection = self._connect()
        had_written = self._may_have_written
        if read_only:
            self._has_read = True
        else:
            self._may_have_written = True
        try:
            connection.request(method, target, body, headers or {})
            reply = _receive(connection, needs_body=read_only)
        except (OSError, HTTPException) as error:
            # A late reply must not answer the next request.
            self._disconnect()
            raise self._error(f"{type(error).__name__}: {error}") from error
        if reply.status in refused:
            self._may_have_written = had_written
        elif reply.ok or reply.status in accept:
            return reply
        raise self._error(f"HTTP {reply.status} {reply.headers.get('Location') or reply.text}")

    def new_connection(self) -> HTTPConnection:
        """Returns a connection that is not open yet. Override it for TLS."""
        return HTTPConnection(self.host, self.port, timeout=self.timeout)

    def close(self) -> None:
        """Closes the connection. The next request opens another."""
        self._disconnect()

    @contextmanager
    def _ordeal_operation(self, f: str) -> Iterator[None]:
        """Encloses the requests of one operation. `perform` calls it."""
        self._has_read = False
        self._may_have_written = False
        yield
        # If this write were taken for a read, its timeout would count as a failure, and look like a bug of the server.
        if f == "write" and self._has_read and not self._may_have_written:
            raise TypeError(
                f"{type(self).__name__}.write sent only requests that count as reads\n"
                "hint: pass read_only=False with each GET that changes something"
            )

    def _connect(self) -> HTTPConnection:
        if self._connection is not None and _is_idle(self._connection):
            return self._connection
        self._disconnect()
        connection = self.new_connection()
        connection.response_class = _Response
        try:
            connection.connect()
        except OSError as error:
            connection.close()
            raise self._error(f"connect: {error}") from error
        self._connection = connection
        return connection

    def _disconnect(self) -> None:
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def _error(self, reason: str) -> Exception:
        text = " ".join(reason.split())[:ERROR_LENGTH_MAX]
        return Unknown(text) if self._may_have_written else Failed(text)


class _WholeLines(io.BufferedReader):
    """Refuses a line that ends with the connection, which `http.client` would take for the end of the headers."""

    def readline(self, size: int | None = -1, /) -> bytes:
        line = super().readline(size)
        if not line.endswith(b"\n") and len(line) != size:
            raise HTTPException("closed before the end of the reply")
        return line


class _Response(HTTPResponse):
    def __init__(self, sock: socket.socket, *arguments: Any, **keywords: Any) -> None:
        super().__init__(sock, *arguments, **keywords)
        self.fp = _WholeLines(self.fp.detach())

    def begin(self) -> None:
        """Reads the head of the final reply. Of the interim ones (RFC 9110, 15.2), `http.client` skips only 100."""
        super().begin()
        while self.status < HTTPStatus.OK:
            if self.status == HTTPStatus.SWITCHING_PROTOCOLS:
                raise HTTPException("the server switched to another protocol")
            # `begin` reads nothing while it has headers.
            self.headers = None  # type: ignore[assignment]
            super().begin()


def _target(path: str, query: Mapping[str, object] | None) -> str:
    if not path.startswith("/"):
        raise TypeError(f"{path!r} is not a path\nhint: begin with a slash, since the client knows its node's address")
    target = quote(path, safe=URL_CHARACTERS)
    if query:
        target += ("&" if "?" in target else "?") + urlencode(query, quote_via=quote)
    return target


def _receive(connection: HTTPConnection, needs_body: bool) -> HttpReply:
    with connection.getresponse() as response:
        ends_with_connection = response.length is None and not response.chunked
        reply = HttpReply(response.status, response.headers, response.read())
    # A server that dies after its headers looks the same, and the caller would see an empty value.
    if needs_body and ends_with_connection and reply.status == HTTPStatus.OK and not reply.body:
        raise HTTPException("closed before the body of a reply without Content-Length")
    return reply


def _is_idle(connection: HTTPConnection) -> bool:
    """Whether it is open and has nothing to read. On one that the server has closed, a write would end as unknown."""
    if connection.sock is None:
        return False
    poll = select.poll()
    poll.register(connection.sock, select.POLLIN)
    return not poll.poll(0)
