"""Kafka Connect with Debezium, and Apicurio Registry, as local processes on loopback. They need Maven (`mvn`)."""

import contextlib
import os
import shutil
import socket
import subprocess
import tempfile
import time
from pathlib import Path

from tests.sources.kafka.broker import JARS, _free_port

DEBEZIUM, CONVERTER, REGISTRY = "3.7.1.Final", "2.6.13.Final", "2.3.1.Final"
AVRO_CONVERTER = "io.apicurio.registry.utils.converter.AvroConverter"
JAVA = ["java", "-Xmx600m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]


def wait_until(condition, describe, seconds=240, *, interval=0.5):
    deadline = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < deadline, describe()
        time.sleep(interval)


@contextlib.contextmanager
def _download_to(target):
    """Yield an empty folder that becomes `target` once it is complete."""
    target.parent.mkdir(parents=True, exist_ok=True)
    folder = Path(tempfile.mkdtemp(dir=target.parent))
    yield folder
    folder.rename(target)


def _run_maven(folder, *arguments):
    command = ["mvn", "-q", "-B", f"-DoutputDirectory={folder}", *arguments]
    result = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=900)
    assert result.returncode == 0, result.stdout[-3000:]


def fetch_connect(connector="postgres"):
    """Return a folder with the jars of Kafka Connect, a Debezium connector and Apicurio's Avro converter."""
    target = JARS.parent / f"debezium-{connector}-{DEBEZIUM}-apicurio-{CONVERTER}"
    if not target.is_dir():
        dependencies = "".join(
            f"<dependency><groupId>{group}</groupId><artifactId>{name}</artifactId>"
            f"<version>{version}</version></dependency>"
            for group, name, version in [
                ("org.apache.kafka", "connect-runtime", "4.3.1"),
                ("com.fasterxml.jackson.core", "jackson-databind", "2.21.2"),
                ("io.debezium", f"debezium-connector-{connector}", DEBEZIUM),
                ("io.apicurio", "apicurio-registry-utils-converter", CONVERTER),
                ("org.slf4j", "slf4j-simple", "1.7.36"),
            ]
        )
        with _download_to(target) as folder:
            (folder / "pom.xml").write_text(
                "<project><modelVersion>4.0.0</modelVersion><groupId>test</groupId><artifactId>connect</artifactId>"
                f"<version>1</version><dependencies>{dependencies}</dependencies></project>"
            )
            _run_maven(folder, "dependency:copy-dependencies", "-DincludeScope=runtime")
    return target


def fetch_registry():
    """Return the executable jar of Apicurio Registry."""
    target = JARS.parent / f"apicurio-registry-{REGISTRY}"
    if not target.is_dir():
        with _download_to(target) as folder:
            _run_maven(folder, "dependency:copy", f"-Dartifact=io.apicurio:apicurio-registry-app:{REGISTRY}:tar.gz:all")
            archive = next(folder.glob("*.tar.gz"))
            shutil.unpack_archive(archive, folder)
            archive.unlink()
    return next(target.rglob("*-runner.jar"))


class JavaServer:
    """A Java process that runs for the length of a `with` block and can be killed and restarted inside it."""

    def __init__(self, folder):
        folder.mkdir(parents=True)
        self.folder, self.port, self.arguments = folder, _free_port(), []

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *error):
        self.kill()

    def start(self):
        with (self.folder / "server.log").open("ab") as log:
            self.process = subprocess.Popen([*JAVA, *self.arguments], cwd=self.folder, stdout=log, stderr=log)

    def kill(self):
        self.process.kill()
        self.process.wait()

    def read_log(self):
        return (self.folder / "server.log").read_text(errors="replace")

    def wait_until(self, condition):
        def check():
            log = self.read_log()
            assert self.process.poll() is None and "unrecoverable exception" not in log, log[-6000:]
            return condition()

        wait_until(check, lambda: self.read_log()[-6000:])

    def is_listening(self):
        with socket.socket() as client:
            return client.connect_ex(("127.0.0.1", self.port)) == 0


class Registry(JavaServer):
    """An in-memory Apicurio Registry. `url` is its Confluent-compatible API."""

    def __init__(self, folder):
        super().__init__(folder)
        self.url = f"http://127.0.0.1:{self.port}/apis/ccompat/v6"
        self.arguments = [
            "-Dquarkus.http.host=127.0.0.1",
            f"-Dquarkus.http.port={self.port}",
            "-jar",
            str(fetch_registry()),
        ]

    def build_converter_settings(self):
        """Return connector settings that write Avro in Confluent's wire format."""
        settings = {
            "": AVRO_CONVERTER,
            ".apicurio.registry.url": f"http://127.0.0.1:{self.port}/apis/registry/v2",
            ".apicurio.registry.auto-register": "true",
            ".apicurio.registry.as-confluent": "true",
            ".apicurio.registry.use-id": "contentId",
            ".apicurio.registry.headers.enabled": "false",
        }
        return {f"{side}.converter{name}": text for side in ("key", "value") for name, text in settings.items()}


class Connect(JavaServer):
    """A standalone Kafka Connect worker that runs the given connectors."""

    def __init__(self, folder, broker, connectors, jars=None):
        super().__init__(folder)
        worker = {
            "bootstrap.servers": broker.address,
            "listeners": f"http://127.0.0.1:{self.port}",
            "key.converter": "org.apache.kafka.connect.json.JsonConverter",
            "value.converter": "org.apache.kafka.connect.json.JsonConverter",
            "offset.storage.file.filename": "offsets",
            "offset.flush.interval.ms": 3_600_000,
            "plugin.discovery": "service_load",
        }
        # Apicurio's jar lacks the manifest that lets Connect find a plugin without scanning every class.
        manifest = folder / "META-INF/services/org.apache.kafka.connect.storage.Converter"
        manifest.parent.mkdir(parents=True)
        manifest.write_text(AVRO_CONVERTER)
        # The test broker does not create topics on demand.
        topics = {"topic.creation.default.partitions": 2, "topic.creation.default.replication.factor": 1}
        self.arguments = [
            "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
            "-cp",
            f"{jars or fetch_connect()}/*{os.pathsep}{folder}",
            "org.apache.kafka.connect.cli.ConnectStandalone",
        ]
        for index, settings in enumerate([worker, *({**topics, **connector} for connector in connectors)]):
            file = folder / f"{index}.properties"
            file.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
            self.arguments.append(str(file))

    def stop(self):
        """Shut down cleanly. Offsets are committed only here, so `kill` always leads to redelivery."""
        self.process.terminate()
        self.process.wait(120)
