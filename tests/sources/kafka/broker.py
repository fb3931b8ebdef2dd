"""A real Kafka broker in KRaft mode, run as a local process on loopback."""

from __future__ import annotations

import contextlib
import fcntl
import os
import signal
import socket
import subprocess
import time
import uuid
from collections.abc import Iterator, Mapping
from pathlib import Path

import pyspark

VERSION = "3.9.1"
STORE_PASSWORD = "of-the-store"
PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule"
# A test's broker handles few messages, so the optimizing compiler and G1's threads would only take CPU from Spark.
JAVA_OPTIONS = ("-Xmx384m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC")
JARS = Path(os.environ.get("XDG_CACHE_HOME", Path.home() / ".cache")) / "lakelog-tests" / f"kafka-{VERSION}"


def jars(artifact: str | None = None) -> Path:
    """Return the folder with the jars of the broker or another part of Kafka, downloaded once with Spark's Ivy."""
    folder = JARS.with_name(f"{artifact}-{VERSION}") if artifact else JARS
    folder.parent.mkdir(parents=True, exist_ok=True)
    # Two downloads at once fail, because they write the same files in Ivy's cache.
    with (folder.parent / "ivy.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not folder.is_dir():
            _download(artifact or "kafka_2.13", folder)
    return folder


def _download(artifact: str, folder: Path) -> None:
    ivy = next((Path(pyspark.__file__).parent / "jars").glob("ivy-*.jar"))
    part = folder.with_name(f"{folder.name}.{os.getpid()}")
    wanted = ["-dependency", "org.apache.kafka", artifact, VERSION, "-types", "jar", "bundle", "-confs", "default"]
    retrieval = ["-retrieve", f"{part}/[artifact]-[revision].[ext]"]
    subprocess.run(["java", "-jar", str(ivy), *wanted, *retrieval], check=True, capture_output=True, timeout=600)
    part.rename(folder)


def _free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return int(probe.getsockname()[1])


class Broker:
    """A single broker that is its own controller. Its log survives `kill` and `start`.

    With ``users`` (name to password), it also listens at ``secured_port`` with SASL_SSL and PLAIN. ``truststore``
    (PKCS12, `STORE_PASSWORD`) trusts its certificate.
    """

    def __init__(self, folder: Path, users: Mapping[str, str] | None = None) -> None:
        self.folder, self.port, self.controller, self.secured_port = folder, _free_port(), _free_port(), _free_port()
        self.truststore = folder / "trusted.p12"
        self.process: subprocess.Popen[bytes] | None = None
        folder.mkdir(parents=True)
        self.settings = folder / "server.properties"
        self.settings.write_text(
            f"""process.roles=broker,controller
node.id=1
controller.quorum.voters=1@127.0.0.1:{self.controller}
listeners=PLAINTEXT://127.0.0.1:{self.port},CONTROLLER://127.0.0.1:{self.controller}
advertised.listeners=PLAINTEXT://127.0.0.1:{self.port}
controller.listener.names=CONTROLLER
log.dirs={folder}/log
offsets.topic.replication.factor=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
group.initial.rebalance.delay.ms=0
num.network.threads=2
num.io.threads=2
log.cleaner.backoff.ms=200
log.cleaner.threads=1
log.cleaner.dedupe.buffer.size=16000000
log.retention.check.interval.ms=1000
auto.create.topics.enable=false
""",
            encoding="utf-8",
        )
        if users:
            self._secure(users)
        self._run("kafka.tools.StorageTool", "format", "-t", _cluster_id(), "-c", str(self.settings))

    def _secure(self, users: Mapping[str, str]) -> None:
        """Add the SASL_SSL listener with a self-signed certificate."""
        store = self.folder / "broker.p12"
        store_options = ["-storetype", "PKCS12", "-storepass", STORE_PASSWORD, "-alias", "broker"]
        name = ["-dname", "CN=127.0.0.1", "-ext", "SAN=ip:127.0.0.1", "-validity", "2"]
        certificate = self.folder / "broker.pem"
        for arguments in (
            ["-genkeypair", "-keystore", str(store), "-keyalg", "RSA", "-keysize", "2048", *name, *store_options],
            ["-exportcert", "-rfc", "-keystore", str(store), "-file", str(certificate), *store_options],
            ["-importcert", "-noprompt", "-keystore", str(self.truststore), "-file", str(certificate), *store_options],
        ):
            subprocess.run(["keytool", *arguments], check=True, capture_output=True, timeout=120)
        known = " ".join(f'user_{user}="{password}"' for user, password in users.items())
        secured, text = f"SASL_SSL://127.0.0.1:{self.secured_port}", self.settings.read_text(encoding="utf-8")
        for setting in ("\nlisteners=", "\nadvertised.listeners="):
            text = text.replace(setting, f"{setting}{secured},")
        text += f"""listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_SSL:SASL_SSL
inter.broker.listener.name=PLAINTEXT
sasl.enabled.mechanisms=PLAIN
listener.name.sasl_ssl.plain.sasl.jaas.config={PLAIN} required {known};
ssl.keystore.location={store}
ssl.keystore.type=PKCS12
ssl.keystore.password={STORE_PASSWORD}
"""
        self.settings.write_text(text, encoding="utf-8")

    @property
    def address(self) -> str:
        """The bootstrap address."""
        return f"127.0.0.1:{self.port}"

    def _command(self, main: str, *args: str) -> list[str]:
        return ["java", *JAVA_OPTIONS, "-cp", f"{jars()}/*", main, *args]

    def _run(self, main: str, *args: str) -> None:
        process = subprocess.run(self._command(main, *args), capture_output=True, text=True, timeout=120, check=False)
        assert process.returncode == 0, process.stdout[-2000:] + process.stderr[-2000:]

    def start(self) -> None:
        """Start the broker and wait until it accepts connections."""
        with (self.folder / "broker.out").open("ab") as out:
            self.process = subprocess.Popen(
                self._command("kafka.Kafka", str(self.settings)),
                stdout=out,
                stderr=subprocess.STDOUT,
                start_new_session=True,
            )
        until = time.monotonic() + 120
        while True:
            assert self.process.poll() is None, (self.folder / "broker.out").read_text(errors="replace")[-3000:]
            with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", self.port), timeout=1):
                return
            assert time.monotonic() < until, "the broker did not start"
            time.sleep(0.2)

    def kill(self) -> None:
        """Send SIGKILL."""
        if self.process is not None and self.process.poll() is None:
            os.killpg(self.process.pid, signal.SIGKILL)
            self.process.wait(30)


def _cluster_id() -> str:
    """Generate a cluster id. As in ``Uuid.randomUuid``, it never starts with a dash, which would read as an option."""
    import base64

    while True:
        cluster_id = base64.urlsafe_b64encode(uuid.uuid4().bytes).decode().rstrip("=")
        if not cluster_id.startswith("-"):
            return cluster_id


@contextlib.contextmanager
def running(folder: Path, users: Mapping[str, str] | None = None) -> Iterator[Broker]:
    """Run a broker for the length of a block."""
    broker = Broker(folder, users)
    try:
        broker.start()
        yield broker
    finally:
        broker.kill()
