"""What `HttpClient` sends, and which outcome each kind of failure gets."""

import json
import socket
import threading

import ordeal
import pytest

OK = b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\n123"
CHUNKED = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\n123\r\n0\r\n\r\n"
INTERIM = b"HTTP/1.1 102 Processing\r\n\r\nHTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 X\r\nLink: </a>\r\n\r\n"


def status(code, header=""):
    return f"HTTP/1.1 {code} X\r\n{header}Content-Length: 3\r\n\r\nwhy".encode()


class Server:
    """Answers each request with the next reply, and then closes the connection."""

    def __init__(self, replies):
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.requests = []
        self.closed = threading.Semaphore(0)
        threading.Thread(target=self.serve, args=[replies], daemon=True).start()

    def serve(self, replies):
        for reply in replies:
            connection, _ = self.listener.accept()
            with connection, connection.makefile("rb") as stream:
                head = b"".join(iter(stream.readline, b"\r\n"))
                length = head.partition(b"Content-Length: ")[2].partition(b"\r")[0]
                self.requests.append(head + stream.read(int(length or 0)))
                connection.sendall(reply)
            self.closed.release()


class Client(ordeal.HttpClient):
    """Its operation `send` makes a request of each `[method, options]`."""

    def __init__(self, *replies):
        self.server = Server(replies)
        super().__init__(*self.server.listener.getsockname(), timeout=60)

    def send(self, requests):
        for method, options in requests:
            try:
                reply = self.request(method, "/k", **options)
            finally:
                assert self.server.closed.acquire(timeout=60)
        return reply.text

    def write(self, key, value):
        self.request("GET", f"/set/{key}/{value}")


def outcome(client, *requests):
    try:
        return ordeal.perform(client, {"workload": "own", "f": "send", "value": requests})
    except (ordeal.Failed, ordeal.Unknown) as error:
        return type(error).__name__


GET = ("GET", {})
PUT = ("PUT", {})
REFUSABLE = ("PUT", {"refused": [409]})


@pytest.mark.parametrize(
    ("requests", "replies", "expected"),
    [
        ([GET], [status(500)], "Failed"),
        ([GET], [status(404)], "Failed"),
        ([GET], [b"HTTP/1.0 200 OK\r\n\r\n"], "Failed"),
        ([GET], [b"HTTP/1.0 200 OK\r\n\r\n123"], "123"),
        ([PUT], [b"HTTP/1.0 200 OK\r\n\r\n"], ""),
        ([GET], [INTERIM + OK], "123"),
        ([REFUSABLE], [INTERIM + status(409)], "Failed"),
        ([PUT], [b"HTTP/1.1 101 Switching Protocols\r\n\r\n" + OK], "Unknown"),
        ([PUT], [status(500)], "Unknown"),
        ([PUT], [status(409)], "Unknown"),
        ([PUT], [status(307, "Location: /other\r\n")], "Unknown"),
        ([REFUSABLE], [status(409)], "Failed"),
        ([("PUT", {"accept": [412]})], [status(412)], "why"),
        ([("POST", {"read_only": True})], [status(500)], "Failed"),
        ([("GET", {"read_only": False})], [status(500)], "Unknown"),
        ([GET, REFUSABLE], [OK, status(409)], "Failed"),
        # What an operation has already written does not fail with its later requests.
        ([PUT, GET], [OK, status(500)], "Unknown"),
        ([PUT, REFUSABLE], [OK, status(409)], "Unknown"),
    ],
)
def test_an_operation_fails_only_if_it_cannot_have_written(requests, replies, expected):
    client = Client(*replies, status(500))
    assert outcome(client, *requests) == expected
    assert len(client.server.requests) == len(replies)
    # The next operation starts afresh, on a connection that the server has not closed.
    assert outcome(client, GET) == "Failed"
    assert len(client.server.requests) == len(replies) + 1


@pytest.mark.parametrize("reply", [OK, CHUNKED, INTERIM + OK])
@pytest.mark.parametrize(("sent", "incomplete"), [(GET, "Failed"), (PUT, "Unknown")])
def test_a_truncated_reply_is_never_an_answer(reply, sent, incomplete):
    lengths = range(len(reply) + 1)
    client = Client(*(reply[:length] for length in lengths))
    assert [outcome(client, sent) for _ in lengths] == [incomplete] * len(reply) + ["123"]


def test_a_write_fails_if_it_was_not_sent_and_is_unknown_after_a_timeout():
    with socket.socket() as server:
        server.bind(("127.0.0.1", 0))
        client = ordeal.HttpClient(*server.getsockname(), timeout=60)
        with pytest.raises(ordeal.Failed, match="connect"):
            client.request("PUT", "/k")
        server.listen()
        client.timeout = 0.2
        with pytest.raises(ordeal.Unknown, match="timed out"):
            client.request("PUT", "/k")


def test_a_write_that_would_count_as_a_read_is_a_mistake():
    with pytest.raises(TypeError, match="read_only=False"):
        ordeal.perform(Client(OK), {"f": "write", "key": "k", "value": "v"})


def test_the_request_is_encoded():
    client = Client(OK)
    reply = client.request("post", "/a b/%2F?x", json={"é": 1}, query={"k": "a&b"}, headers={"X-Token": "t"})
    assert reply.json() == 123
    [request] = client.server.requests
    assert request.startswith(b"POST /a%20b/%2F?x&k=a%26b HTTP/1.1\r\n")
    assert b"Content-Type: application/json\r\nX-Token: t\r\n" in request
    assert json.loads(request.rpartition(b"\n")[2]) == {"é": 1}
