"""An HTTP proxy on loopback for an object store. It records requests, and can delay them or inject faults."""

from __future__ import annotations

import contextlib
import http.client
import ssl
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import NamedTuple
from urllib.parse import parse_qs, unquote, urlsplit


class Response(NamedTuple):
    """A response of the store."""

    status: int
    headers: list[tuple[str, str]]
    body: bytes


@dataclass
class Request:
    """A request to the store. ``headers`` has lower-case names."""

    method: str
    url: str
    headers: dict[str, str]
    body: bytes

    @property
    def kind(self) -> str:
        """The method, or LIST."""
        return "LIST" if "list-type=" in self.url else self.method

    @property
    def key(self) -> str:
        """The object's key, or the prefix of a listing."""
        parts = urlsplit(self.url)
        return parse_qs(parts.query).get("prefix", [unquote(parts.path)[1:].partition("/")[2]])[0]

    @property
    def is_spark(self) -> bool:
        """Whether Hadoop's connector sent it."""
        return "Hadoop" in self.headers.get("user-agent", "")

    @property
    def is_conditional(self) -> bool:
        """Whether it creates an object only if there is none."""
        return self.headers.get("if-none-match") == "*"


# Returns the response for the client, or None to close the connection without one.
Handler = Callable[[Request], Response | None]


def build_error(status: int, code: str) -> Response:
    """Build one of S3's error responses."""
    body = f"<Error><Code>{code}</Code><Message>{code}</Message></Error>".encode()
    return Response(status, [("Content-Type", "application/xml")], body)


@dataclass
class Proxy:
    """A running proxy. Set ``handle`` to intercept requests, and call `forward` from it."""

    target: str
    delay_seconds: float = 0
    endpoint: str = ""
    requests: list[Request] = field(default_factory=list)
    handle: Handler | None = None

    def forward(self, request: Request) -> Response:
        """Send a request to the store. Its Host header is kept, because the signature covers it."""
        with contextlib.closing(http.client.HTTPConnection(urlsplit(self.target).netloc, timeout=120)) as connection:
            connection.request(request.method, request.url, request.body, request.headers)
            response = connection.getresponse()
            return Response(response.status, response.getheaders(), response.read())

    def take_requests(self) -> list[Request]:
        """Return the requests since the last call."""
        taken, self.requests = self.requests, []
        return taken


class _Connection(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    proxy: Proxy

    def relay(self) -> None:
        headers = {name.lower(): value for name, value in self.headers.items()}
        body = self._read_chunks() if headers.pop("transfer-encoding", None) else self._read_body()
        request = Request(self.command, self.path, headers, body)
        self.proxy.requests.append(request)
        time.sleep(self.proxy.delay_seconds)
        response = (self.proxy.handle or self.proxy.forward)(request)
        if response is None:
            self.close_connection = True
            return
        is_head = self.command == "HEAD"
        replaced = ("connection", "transfer-encoding", *(() if is_head else ("content-length",)))
        self.send_response_only(response.status)
        for name, value in response.headers:
            if name.lower() not in replaced:
                self.send_header(name, value)
        if not is_head:
            self.send_header("Content-Length", str(len(response.body)))
        self.end_headers()
        self.wfile.write(b"" if is_head else response.body)

    do_GET = do_PUT = do_POST = do_HEAD = do_DELETE = relay

    def handle(self) -> None:
        with contextlib.suppress(ConnectionError):  # the client has exited
            super().handle()

    def _read_body(self) -> bytes:
        return self.rfile.read(int(self.headers.get("Content-Length", 0)))

    def _read_chunks(self) -> bytes:
        body = b""
        while size := int(self.rfile.readline(), 16):
            body += self.rfile.read(size + 2)[:size]
        self.rfile.readline()
        return body


class _Server(ThreadingHTTPServer):
    request_queue_size = 128


@contextlib.contextmanager
def run_proxy(target: str, *, delay_seconds: float = 0, tls: ssl.SSLContext | None = None) -> Iterator[Proxy]:
    """Run a proxy for the server at ``target``."""
    proxy = Proxy(target, delay_seconds)
    with _Server(("127.0.0.1", 0), type("Connection", (_Connection,), {"proxy": proxy})) as server:
        if tls is not None:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        proxy.endpoint = f"{'https' if tls else 'http'}://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield proxy
        finally:
            server.shutdown()
