"""The open-source Unity Catalog server on loopback, with an in-memory database and local storage."""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from importlib import metadata
from pathlib import Path

import pytest

from tests.cluster.servers import fetch_jars, find_free_port, run_server

SERVER_VERSION = "0.8.0"
# The version whose client comes with Delta 4.4.0.
CONNECTOR_VERSION = "0.6.0"
# The server is tested with this version of its HTTP library, which is older than the one that it names.
ARMERIA = [f"com.linecorp.armeria:{name}:1.35.0" for name in ("armeria", "armeria-prometheus1")]
CATALOG = "unity"
ROOT = f"{CATALOG}.lakelog"
# The server has no setting for its address, and would listen on every interface. The launcher replaces the address.
LAUNCHER = """import com.linecorp.armeria.common.SessionProtocol;
import com.linecorp.armeria.server.*;
import java.lang.reflect.Field;
import java.net.InetSocketAddress;

class Launcher {
  public static void main(String[] arguments) throws Exception {
    int port = Integer.parseInt(arguments[0]);
    var catalog = io.unitycatalog.server.UnityCatalogServer.builder().port(port).build();
    ServerConfig config = ((Server) open(catalog, "server").get(catalog)).config();
    Object settings = open(config, "delegate").get(config);
    var loopback = new ServerPort(new InetSocketAddress("127.0.0.1", port), SessionProtocol.HTTP);
    open(settings, "ports").set(settings, java.util.List.of(loopback));
    if (config.ports().get(0) != loopback) throw new IllegalStateException("The address was not replaced");
    catalog.start();
    Thread.currentThread().join();
  }

  static Field open(Object owner, String name) throws Exception {
    Field field = owner.getClass().getDeclaredField(name);
    field.setAccessible(true);
    return field;
  }
}
"""


@contextlib.contextmanager
def run_unity_catalog(folder: Path) -> Iterator[dict[str, str]]:
    """Run a server that has the empty catalog `CATALOG`, and yield the Spark settings for it."""
    if not metadata.version("pyspark").startswith("4.1."):
        pytest.skip("Unity Catalog's connector needs Spark 4.1; run `nox -s unity`")
    (connector,) = fetch_jars(f"io.unitycatalog:unitycatalog-spark_4.1_2.13:{CONNECTOR_VERSION}", transitive=False)
    server_jars = fetch_jars(f"io.unitycatalog:unitycatalog-server:{SERVER_VERSION}", pinned=ARMERIA)
    (folder / "etc" / "conf").mkdir(parents=True)
    (folder / "etc" / "conf" / "server.properties").write_text(f"storage-root.tables={folder / 'tables'}\n")
    (folder / "Launcher.java").write_text(LAUNCHER)
    port, class_path = find_free_port(), os.pathsep.join(map(str, server_jars))
    command = ["java", "-XX:TieredStopAtLevel=1", "-Xmx1g", "-cp", class_path, "Launcher.java", str(port)]
    with run_server(command, port, folder / "server.log"), _run_proxy(port) as front_port:
        _create(front_port, "catalogs", {"name": CATALOG})
        yield {
            "spark.jars": str(connector),
            f"spark.sql.catalog.{CATALOG}": "io.unitycatalog.spark.UCSingleCatalog",
            f"spark.sql.catalog.{CATALOG}.uri": f"http://127.0.0.1:{front_port}",
            f"spark.sql.catalog.{CATALOG}.token": "unused",
        }


@contextlib.contextmanager
def _run_proxy(target_port: int) -> Iterator[int]:
    """Forward requests over HTTP/1.1. Java 17's client can lose a large response while upgrading to HTTP/2."""

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True

        def forward(self) -> None:
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            headers = {name: self.headers[name] for name in ("Content-Type", "User-Agent") if name in self.headers}
            with contextlib.closing(http.client.HTTPConnection("127.0.0.1", target_port, timeout=120)) as connection:
                connection.request(self.command, self.path, body, headers)
                response = connection.getresponse()
                content = response.read()
            self.send_response_only(response.status)
            self.send_header("Content-Type", response.getheader("Content-Type", "application/json"))
            self.send_header("Content-Length", str(len(content)))
            self.end_headers()
            self.wfile.write(content)

        do_GET = do_HEAD = do_POST = do_PATCH = do_DELETE = forward

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as proxy:
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        try:
            yield proxy.server_port
        finally:
            proxy.shutdown()


def _create(port: int, collection: str, body: dict[str, str]) -> None:
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        headers = {"Content-Type": "application/json"}
        connection.request("POST", f"/api/2.1/unity-catalog/{collection}", json.dumps(body), headers)
        response = connection.getresponse()
        assert response.status == 200, response.read()
