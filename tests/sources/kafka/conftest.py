"""A Kafka broker for each module, and a Schema Registry on a local HTTP server."""

import base64
import json
import threading
import urllib.parse
import uuid
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from lakelog.ingest.messages.schema_registry import URL
from tests.sources.kafka.broker import running

USER_INFO = "schema.registry.basic.auth.user.info"
CREDENTIALS = "shop:opensesame"


class RegistryHandler(BaseHTTPRequestHandler):
    def do_GET(self):
        url = urllib.parse.urlsplit(self.path)
        path, (subject,) = urllib.parse.unquote(url.path), urllib.parse.parse_qs(url.query).get("subject", [None])
        self.server.requests.append(self.path)
        if self.headers["Authorization"] not in (
            f"Basic {base64.b64encode(CREDENTIALS.encode()).decode()}",
            "Bearer t",
        ):
            self.reply(401, {"error_code": 401, "message": "Unauthorized"})
        elif response := self.server.responses.get((path, subject)) or self.server.responses.get(path):
            self.reply(*response if type(response) is tuple else (200, response))
        else:
            self.reply(404, {"error_code": 40403 if path.startswith("/schemas/") else 404, "message": "Not found"})

    def do_POST(self):
        if self.path == "/token":
            self.rfile.read(int(self.headers["Content-Length"]))
            self.reply(*self.server.responses["/token"])
            return
        number = 300 + len(self.server.responses)
        subject = urllib.parse.unquote(urllib.parse.urlsplit(self.path).path.split("/")[2])
        schema = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        schema |= {"id": number, "guid": str(uuid.UUID(int=number)), "subject": subject, "version": 1}
        for path in (f"/schemas/ids/{number}", f"/schemas/guids/{schema['guid']}", f"/subjects/{subject}/versions/1"):
            self.server.responses[path] = schema
        self.server.responses[f"/subjects/{subject}/versions/latest"] = schema
        self.reply(200, schema)

    def reply(self, status, body):
        self.send_response(status)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())

    def log_message(self, *arguments):
        pass


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    with running(tmp_path_factory.mktemp("kafka") / "broker") as server:
        yield server


@pytest.fixture
def registry(monkeypatch):
    monkeypatch.setenv("REGISTRY_LOGIN", CREDENTIALS)
    with HTTPServer(("127.0.0.1", 0), RegistryHandler) as server:
        server.responses = {}
        server.requests = []
        server.options = {URL: f"http://127.0.0.1:{server.server_port}", USER_INFO: "env:REGISTRY_LOGIN"}
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        yield server
        server.shutdown()
