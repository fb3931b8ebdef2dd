"""The manifest of an export: types, settings, state and checksums. It is written last and marks the export complete."""

from __future__ import annotations

import contextlib
import hashlib
import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from typing import Any

from lakelog.errors import Damaged, InvalidConfig, NotFound
from lakelog.storage.filesystem import open_filesystem
from lakelog.storage.table_properties import FORMAT_VERSION

NAME = "manifest.json"
SILVER = "silver"
LOG = "log"
CHUNK = 1 << 20


@dataclass(frozen=True)
class File:
    """A data file's relative path, size in bytes and SHA-256 checksum."""

    path: str
    octets: int
    sha256: str


@dataclass(frozen=True)
class Manifest:
    """The description of an exported topic.

    Attributes:
        topic: the topic name.
        uuid: the topic UUID.
        types: the key and value types, as Spark schema JSON.
        partitions: the number of partitions.
        settings: the non-default settings, and properties such as the column comments, as strings.
        rule: the ordering rule, as JSON.
        epoch: the log's epoch.
        snapshot: the name or version of the snapshot.
        states: each partition's log state: epochs, origin, deletes_from, cleaned, forgotten and end.
        marks: each partition's (last merged offset, epoch, control) at the snapshot.
        rows: the number of rows in the latest table, not counting the retained versions of deleted keys.
        records: the number of log records after the snapshot.
        version: the bronze version.
        files: all data files.
        format: the topic's storage format. Releases before format 3 always wrote 1.
        erased: the entries of the list of erased keys. See `erasure_list`.
    """

    topic: str
    uuid: str
    types: str
    partitions: int
    settings: Mapping[str, str]
    rule: str
    epoch: int
    snapshot: str
    states: Mapping[str, Mapping[str, Any]]
    marks: Mapping[str, Sequence[Any]]
    rows: int
    records: int
    version: int
    files: Sequence[File]
    format: int = FORMAT_VERSION
    erased: Sequence[Mapping[str, Any]] = ()

    @property
    def identity(self) -> str:
        """A digest that distinguishes this export from any other, even of the same topic."""
        return hashlib.sha256(self.to_json().encode()).hexdigest()[:32]

    def to_json(self) -> str:
        """Serialize the manifest."""
        content = asdict(self)
        if not self.erased:
            # The manifests of earlier releases keep their identity.
            del content["erased"]
        return json.dumps(content, indent=1, sort_keys=True)

    @classmethod
    def from_json(cls, text: str | bytes) -> Manifest:
        """Parse a manifest.

        Raises:
            Damaged: the text is not a valid manifest.
            InvalidConfig: it was written by a newer lakelog.
        """
        try:
            content = json.loads(text)
            newer = content["format"] > FORMAT_VERSION
            if not newer:
                return cls(**{**content, "files": [File(**file) for file in content["files"]]})
        except (ValueError, KeyError, TypeError) as error:
            raise Damaged(
                f"{NAME} is not a valid manifest: {error}.",
                effect="Nothing was imported.",
                fix="Export the topic again.",
            ) from error
        raise InvalidConfig(
            f"The export was written by a newer lakelog (format {content['format']}; this version supports"
            f" {FORMAT_VERSION}). Upgrade lakelog."
        )


def read(directory: str) -> Manifest:
    """Read the manifest of an export.

    Raises:
        NotFound: the directory is not an export, or the export was interrupted.
        Damaged: the manifest is invalid.
    """
    store, root = open_filesystem(directory)
    try:
        with store.open_input_stream(f"{root.rstrip('/')}/{NAME}") as stream:
            return Manifest.from_json(stream.read())
    except FileNotFoundError as error:
        raise NotFound(
            f"{directory} has no {NAME}: it is not an export, or the export was interrupted. Export the topic again.",
            name="NOT_AN_EXPORT",
        ) from error


def write(directory: str, manifest: Manifest) -> None:
    """Write the manifest atomically, by renaming a temporary file."""
    store, root = open_filesystem(directory)
    path = f"{root.rstrip('/')}/{NAME}"
    with store.open_output_stream(f"{path}.new") as stream:
        stream.write(manifest.to_json().encode())
    store.move(f"{path}.new", path)


def is_occupied(directory: str) -> bool:
    """Return whether a directory contains anything other than the leftovers of an interrupted export."""
    store, root = open_filesystem(directory)
    from pyarrow import fs

    entries = store.get_file_info(fs.FileSelector(root, allow_not_found=True))
    names = {entry.base_name for entry in entries}
    return NAME in names or bool(names - {SILVER, LOG, f"{NAME}.new"})


def list_files(directory: str) -> list[File]:
    """List an export's data files, sorted by path. Each file is read to compute its checksum."""
    from pyarrow import fs

    store, root = open_filesystem(directory)
    data_files = []
    for part in (SILVER, LOG):
        for entry in store.get_file_info(
            fs.FileSelector(f"{root.rstrip('/')}/{part}", recursive=True, allow_not_found=True)
        ):
            if entry.type == fs.FileType.File and entry.base_name.endswith(".parquet"):
                digest = hashlib.sha256()
                with store.open_input_stream(entry.path) as stream:
                    while chunk := stream.read(CHUNK):
                        digest.update(chunk)
                data_files.append(
                    File(f"{part}/{entry.path.rsplit(f'/{part}/', 1)[1]}", entry.size, digest.hexdigest())
                )
    return sorted(data_files, key=lambda entry: entry.path)


def remove(directory: str, data_files: Sequence[File]) -> None:
    """Delete data files and their Hadoop ``.crc`` files, if they exist."""
    store, root = open_filesystem(directory)
    for file in data_files:
        folder, name = f"{root.rstrip('/')}/{file.path}".rsplit("/", 1)
        for path in (f"{folder}/{name}", f"{folder}/.{name}.crc"):
            with contextlib.suppress(FileNotFoundError):
                store.delete_file(path)


def verify_files(directory: str, manifest: Manifest) -> None:
    """Compare the data files with the manifest, and raise `Damaged` if any is missing, modified or unlisted."""
    expected = {file.path: file for file in manifest.files}
    actual = {file.path: file for file in list_files(directory)}
    problems = [f"{path} is missing" for path in expected.keys() - actual.keys()] + [
        f"{path} is not in the manifest" for path in actual.keys() - expected.keys()
    ]
    problems += [f"{path} was changed" for path in expected.keys() & actual.keys() if expected[path] != actual[path]]
    if problems:
        raise Damaged(
            f"{directory}: {'; '.join(sorted(problems)[:5])}.",
            effect="Nothing was imported.",
            fix="Export the topic again, or copy its files again.",
        )
