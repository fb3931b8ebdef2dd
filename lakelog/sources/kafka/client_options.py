"""Find the mistakes in a source's Kafka client options, for which the client itself gives no usable reason.

A finding names an option and never quotes its value. The client's own errors are not quoted either, because its parser
of JAAS lines repeats parts of passwords.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from typing import NamedTuple

JAAS = "kafka.sasl.jaas.config"
PROTOCOL = "kafka.security.protocol"
MECHANISM = "kafka.sasl.mechanism"
GROUP = "kafka.group.id"
JAAS_EXAMPLE = 'org.apache.kafka.common.security.plain.PlainLoginModule required username="USER" password="PASSWORD";'
JAAS_FIX = f"Set {JAAS} to a reference, such as env:KAFKA_JAAS, whose text has the form '{JAAS_EXAMPLE}'."
JAAS_LINE = re.compile(
    r"""\s*[\w.$]+\s+(?i:required|requisite|sufficient|optional)"""
    r"""(\s+[\w.$-]+\s*=\s*("([^"\\]|\\.)*"|'([^'\\]|\\.)*'|[A-Za-z_$][\w.$*-]*))*\s*;\s*"""
)
KEY_STORE_FIX = (
    "Set kafka.ssl.keystore.location to a file with the key and its certificate, and kafka.ssl.keystore.type to PEM."
)
# The options of librdkafka (confluent-kafka, kcat), which Spark's Java client ignores, and what to do instead.
LIBRDKAFKA_OPTIONS = {
    "kafka.sasl.username": JAAS_FIX,
    "kafka.sasl.password": JAAS_FIX,
    "kafka.sasl.mechanisms": f"Rename it to {MECHANISM}.",
    "kafka.ssl.ca.location": "Rename it to kafka.ssl.truststore.location, and set kafka.ssl.truststore.type to PEM.",
    "kafka.ssl.certificate.location": KEY_STORE_FIX,
    "kafka.ssl.key.location": KEY_STORE_FIX,
}
STORES = ("kafka.ssl.truststore.location", "kafka.ssl.keystore.location")


class Mistake(NamedTuple):
    """What is wrong with a setting, as the rest of a sentence that starts with its name, and how to correct it."""

    setting: str
    problem: str
    fix: str

    def __str__(self) -> str:
        return f"{self.setting} {self.problem}."


def find_foreign_option(options: Mapping[str, str]) -> Mistake | None:
    """Return the first option that only librdkafka has."""
    problem = "is an option of librdkafka, which Spark's Java client ignores"
    return next((Mistake(name, problem, fix) for name, fix in LIBRDKAFKA_OPTIONS.items() if name in options), None)


def find_mistake(servers: str, options: Mapping[str, str]) -> Mistake | None:
    """Return the first mistake that the text of resolved options shows."""
    if not all(re.search(r":\d+\s*$", server) for server in servers.split(",") if server):
        return Mistake("bootstrap_servers", "lacks a port", "Write each server as HOST:PORT, such as broker:9092.")
    if JAAS in options and not JAAS_LINE.fullmatch(options[JAAS]):
        if JAAS_LINE.fullmatch(f"{options[JAAS]};"):
            return Mistake(JAAS, "does not end with a semicolon", "Add ; to the text that it refers to.")
        return Mistake(JAAS, "is not a valid JAAS line", JAAS_FIX)
    if JAAS in options and not _uses_sasl(options):
        return Mistake(
            PROTOCOL, f"does not enable SASL, so {JAAS} is not used", "Set it to SASL_SSL or SASL_PLAINTEXT."
        )
    return find_foreign_option(options)


def explain_failed_start(servers: str, options: Mapping[str, str]) -> Mistake:
    """Return the likeliest reason why the client could not be created.

    These reasons count only after a failure: a cluster can have a login or files that this process does not see.
    """
    if mistake := find_mistake(servers, options):
        return mistake
    if _uses_sasl(options) and JAAS not in options:
        return Mistake(JAAS, f"is not set, although {PROTOCOL} requires a login", JAAS_FIX)
    if _uses_sasl(options) and MECHANISM not in options and "Krb5" not in options[JAAS]:
        return Mistake(
            MECHANISM, "is not set, and its default is Kerberos", "Set it, for example to PLAIN or SCRAM-SHA-512."
        )
    stores = [name for name in STORES if name in options]
    for name in stores:
        if not os.path.exists(options[name]):
            return Mistake(
                name,
                "names a file that this machine does not have",
                "Use a path that Spark's driver and executors can read.",
            )
    suspects = [f"the type and password of {name}" for name in stores]
    suspects += [f"the login module in {JAAS}"] if JAAS in options else []
    suspects += [name for name in options if name.endswith((".class", ".classes"))]
    if suspects:
        return Mistake(
            "bootstrap_servers", "may name an unknown host", f"If the host is right, check {', and '.join(suspects)}."
        )
    return Mistake("bootstrap_servers", "names no host that Spark can resolve", "Correct the host name.")


def _uses_sasl(options: Mapping[str, str]) -> bool:
    return options.get(PROTOCOL, "").upper().startswith("SASL")


def describe_ineffective_options(options: Mapping[str, str]) -> list[str]:
    """Return warnings for the options that are accepted, but do not do what their user expects."""
    warnings = []
    if GROUP in options:
        warnings.append(
            f"Kafka's tools show no lag for {GROUP}, because lakelog keeps its offsets in the lake and commits none to"
            " Kafka. Monitor the metric lakelog_source_backlog instead."
        )
    if mistake := find_foreign_option(options):
        warnings.append(f"{mistake} {mistake.fix}")
    return warnings
