"""The settings of a Kafka source, which are all that the code that reads it needs."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, ClassVar, NamedTuple

from lakelog.model.mapping import RowMapping
from lakelog.model.toml_tables import NonEmpty, SettingType
from lakelog.model.transform import TRANSFORM_SETTINGS, Transform
from lakelog.sources.protocol import Source


class PinnedEnds(NamedTuple):
    """The end offsets beyond which a source does not read, and when they were fetched. See `Source.pin`."""

    ends: Mapping[int, int]
    fetched_ms: int


@dataclass(frozen=True)
class KafkaSettings(Source):
    """What to read from a Kafka topic, and how. `KafkaSource` adds the operations.

    Attributes:
        topic: The Kafka topic.
        bootstrap_servers: Comma-separated ``HOST:PORT`` pairs.
        name: The source's name in the ledger. Defaults to ``topic``.
        mirror: Keep each message's partition, offset and timestamp.
        decode: The formats of ``key`` and ``value`` (json, avro, protobuf, debezium), and decoder options.
        options: Kafka client options, such as ``kafka.security.protocol``. Secrets are given by reference.
        starting_offsets: The lowest offset to read, by partition.
        max_offsets: The maximum number of offsets in one append.
        mapping: The ``select``, ``where`` and ``delete_when`` expressions to apply after decoding.
        missing_keys: Whether to ``report``, ``delete`` or ``keep`` the keys that Kafka no longer has, if it may have
            removed their tombstones before they were read.
        resync: Look for such keys in any case, and delete them.
    """

    KIND: ClassVar[str] = "kafka"
    EXPIRY: ClassVar[str] = "Decide soon: Kafka removes the waiting messages when their retention ends."
    SETTINGS: ClassVar[Mapping[str, SettingType]] = {
        "bootstrap_servers": NonEmpty,
        "mirror": bool,
        "decode": (str, dict),
        "options": dict,
        "starting_offsets": dict,
        "max_offsets": int,
        "missing_keys": NonEmpty,
        "resync": bool,
        **TRANSFORM_SETTINGS,
    }
    CONNECTORS: ClassVar[tuple[str, ...]] = ("kafka",)

    topic: str
    bootstrap_servers: str
    name: str | None = None
    mirror: bool = False
    decode: Mapping[str, str] = field(default_factory=dict)
    options: Mapping[str, str] = field(default_factory=dict)
    starting_offsets: Mapping[int, int] = field(default_factory=dict)
    max_offsets: int = 1_000_000
    mapping: RowMapping = RowMapping()
    missing_keys: str = "report"
    resync: bool = False
    transform: Transform | None = None
    pinned: PinnedEnds | None = field(default=None, compare=False, repr=False)

    def __post_init__(self) -> None:
        if self.transform is None:
            return
        from lakelog.ingest.messages.decoding import Decoding

        has_changes = Decoding(self.decode).value_format.has_changes
        self._reject_with_transform(
            {
                "mirror, which needs exactly one record for each offset": self.mirror,
                "a change format, because it could lose the deletes and positions of the events": has_changes,
            }
        )

    @property
    def identity(self) -> str:
        """The source's identifier in the ledger and in a mirror's log state."""
        return f"kafka {self.name or self.topic}"

    def describe_reading(self) -> dict[str, Any]:
        """Return the formats of the messages, and their options."""
        from lakelog.ingest.messages.decoding import describe_decode

        return describe_decode(self.decode)

    def fetch_end_offsets(self) -> dict[int, int] | None:
        """Return each partition's end offset, or None if only Spark can tell. See `WatchedKafkaSource`."""
        return None

    def fetch_last_messages(self, spans: Mapping[int, tuple[int, int]]) -> Mapping[int, tuple[int, int]] | None:
        """Do what `kafka_reader.fetch_last_messages` does, or return None if only Spark can tell."""
        return None

    def __str__(self) -> str:
        return f"kafka://{self.bootstrap_servers}/{self.topic}"
