"""A webhook receiver on loopback."""

from __future__ import annotations

import contextlib
import json
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any

SECRET_PATH = "/services/T0/very-secret"


class Receiver(HTTPServer):
    """Keeps the bodies that it accepts, and answers with ``status``."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}{SECRET_PATH}"
        self.status = 200
        self.bodies: list[dict[str, Any]] = []

    def list_events(self) -> list[tuple[str, str]]:
        return [(event["topic"], event["event"]) for body in self.bodies for event in body["lakelog"]["events"]]


class _Handler(BaseHTTPRequestHandler):
    server: Receiver

    def do_POST(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if self.server.status == 200 and self.headers["Content-Type"] == "application/json":
            self.server.bodies.append(body)
        self.send_response(self.server.status)
        self.send_header("Location", self.server.url)
        self.end_headers()

    def log_message(self, *arguments: Any) -> None:
        pass


@contextlib.contextmanager
def receive_alerts(monkeypatch: Any) -> Iterator[Receiver]:
    """Run a receiver, with its URL in the environment variable ``HOOK``."""
    with Receiver() as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        monkeypatch.setenv("HOOK", server.url)
        monkeypatch.setenv("no_proxy", "127.0.0.1")
        try:
            yield server
        finally:
            server.shutdown()
