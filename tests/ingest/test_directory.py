"""Listing directories: symlinks, unusual names, permissions and URIs."""

from __future__ import annotations

import contextlib
import os
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from pyarrow import fs

from lakelog.cli.console.input import require_files, resolve_files
from lakelog.errors import InvalidRequest, NotFound, NotReady
from lakelog.ingest.identity import expand_glob, identify_files
from lakelog.ingest.inputs.opening import escape_path
from lakelog.sources.files import listing as directory
from lakelog.sources.files.listing import fingerprint_file, is_unchanged, list_files, list_linked_files
from lakelog.storage.filesystem import _to_uri

ODD = [
    "a b.ndjson",
    "a?.ndjson",
    "[1].ndjson",
    "{x,y}.ndjson",
    "*.ndjson",
    "100%.ndjson",
    "ä.ndjson",
    "a\\b.ndjson",
    "c:d.ndjson",
    "e#f?g=h.ndjson",
]


def write(folder: Path, *names: str) -> None:
    for name in names:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(os.fsencode(f"{name}\n"))


@pytest.mark.parametrize("prefix", ["", "file:", "file://"])
def test_special_characters_in_file_names(tmp_path: Path, prefix: str) -> None:
    write(tmp_path, *ODD, *(f"be low/[2]/{name}" for name in ODD))
    listing = list_files(f"{prefix}{tmp_path}", recursive=True)
    assert [entry.name for entry in listing] == sorted([*ODD, *(f"be low/[2]/{name}" for name in ODD)])
    for listed_file in listing:
        assert fingerprint_file(listed_file).head == f"{listed_file.name}\n".encode() and is_unchanged(listed_file)
        # Spark treats the name as a glob unless special characters are escaped.
        assert (escape_path(listed_file.path) == listed_file.path) == (not set("[]{}*?\\") & set(listed_file.path))
    assert escape_path(f"{tmp_path}/*.csv") == f"{tmp_path}/*.csv"


def test_directory_symlinks_are_not_followed(tmp_path: Path) -> None:
    inbox, other = tmp_path / "in", tmp_path / "other"
    write(inbox, "a.ndjson", "below/b.ndjson")
    write(other, "c.ndjson")
    (inbox / "below" / "loop").symlink_to(inbox)
    (inbox / "elsewhere").symlink_to(other)
    (inbox / "linked.ndjson").symlink_to(other / "c.ndjson")
    (inbox / "gone.ndjson").symlink_to(other / "nothing")
    (inbox / "self.ndjson").symlink_to(inbox / "self.ndjson")
    os.mkfifo(inbox / "pipe.ndjson")
    assert [entry.name for entry in list_files(str(inbox), recursive=True)] == [
        "a.ndjson",
        "below/b.ndjson",
        "linked.ndjson",
    ]
    assert [entry.name for entry in list_linked_files(str(inbox), lambda folder: False)] == ["elsewhere/c.ndjson"]
    assert list_linked_files(str(inbox), lambda folder: folder == "elsewhere") == []
    assert [entry.name for entry in list_files(str(inbox), recursive=False)] == ["a.ndjson", "linked.ndjson"]
    (tmp_path / "link").symlink_to(inbox)
    assert len(list_files(str(tmp_path / "link"), recursive=True)) == 3


def test_invalid_directories_are_rejected(tmp_path: Path) -> None:
    (tmp_path / "itself").symlink_to(tmp_path / "itself")
    for name in ("nowhere", "itself", "nul\0", "x" * 300):
        with pytest.raises(NotFound, match="no such directory"):
            list_files(str(tmp_path / name), recursive=False)
    (tmp_path / "itself").unlink()
    write(tmp_path, "table/_delta_log/0.json", "in/a")
    with pytest.raises(InvalidRequest, match="is a Delta table"):
        list_files(str(tmp_path / "table"), recursive=False)
    with pytest.raises(InvalidRequest, match="is a Delta table"):
        list_files(str(tmp_path), recursive=True)
    with open(os.fsencode(tmp_path / "in") + b"/\xff.ndjson", "w"):
        pass
    with pytest.raises(InvalidRequest, match="not valid UTF-8"):
        list_files(str(tmp_path / "in"), recursive=False)


@contextlib.contextmanager
def drop_privileges() -> Iterator[None]:
    """Drop root privileges, which would bypass file permissions."""
    if os.geteuid():
        yield
        return
    try:
        os.seteuid(65534)
    except OSError as error:
        pytest.skip(f"this root may not become another user: {error}")
    try:
        yield
    finally:
        os.seteuid(0)


def test_permission_errors_name_the_path(monkeypatch: pytest.MonkeyPatch) -> None:
    with tempfile.TemporaryDirectory() as directory:
        write(
            Path(directory),
            "in/a.ndjson",
            "in/closed/b.ndjson",
            "in/names/c.ndjson",
            os.fsdecode(b"in/\xe4bc/d.ndjson"),
        )
        # Use relative paths, because the parent directories may be inaccessible to the other user.
        monkeypatch.chdir(directory)
        Path(directory).chmod(0o755)
        for folder, mode, place in (
            ("closed", 0, "in/closed"),
            ("names", 0o444, "in/names/c.ndjson"),
            (os.fsdecode(b"\xe4bc"), 0, r"'in/\udce4bc'"),
        ):
            Path("in", folder).chmod(mode)
            with drop_privileges(), pytest.raises(NotReady) as refused:
                list_files("in", recursive=True)
            Path("in", folder).chmod(0o755)
            assert (
                str(refused.value).encode().decode()
                == f"{place} cannot be read: Permission denied. Nothing was written."
            )
        Path("in").chmod(0)
        with drop_privileges(), pytest.raises(NotReady, match=r"^in/closed cannot be read: Permission denied"):
            list_files("in/closed", recursive=False)
        with drop_privileges(), pytest.raises(NotReady, match=r"^in cannot be read: Permission denied"):
            list_files("in", recursive=False)
        Path("in").chmod(0o755)
        assert [file.name for file in list_files("in", recursive=False)] == ["a.ndjson"]


@pytest.mark.parametrize(
    ("scheme", "is_flat"), [("s3", True), ("s3a", True), ("gs", True), ("hdfs", False), ("abfss", False)]
)
def test_empty_prefix_is_empty_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, scheme: str, is_flat: bool
) -> None:
    """In a flat object store, a directory disappears with its last file."""
    write(tmp_path, "bucket/other/a")
    store = fs.SubTreeFileSystem(str(tmp_path), fs.LocalFileSystem())
    monkeypatch.setattr(directory, "open_filesystem", lambda location: (store, location.partition("://")[2]))
    assert [entry.name for entry in list_files(f"{scheme}://bucket/other", recursive=True)] == ["a"]
    if is_flat:
        assert (
            list_files(f"{scheme}://bucket/in", recursive=True)
            == list_files(f"{scheme}://bucket/in/", recursive=False)
            == []
        )
    for nowhere in ("nobucket", "nobucket/in", "bucket/other/a", *([] if is_flat else ["bucket/in"])):
        with pytest.raises(NotFound, match="no such directory"):
            list_files(f"{scheme}://{nowhere}", recursive=True)


def test_bucket_level_access_is_not_required(monkeypatch: pytest.MonkeyPatch) -> None:
    """A user may be allowed to list a prefix but not to inspect the bucket."""

    class Store:
        def get_file_info(self, path: str | fs.FileSelector) -> fs.FileInfo | list[fs.FileInfo]:
            if isinstance(path, fs.FileSelector):
                return []
            if path == "bucket":
                raise PermissionError("ACCESS_DENIED")
            return fs.FileInfo(path, fs.FileType.NotFound)

    monkeypatch.setattr(directory, "open_filesystem", lambda location: (Store(), "bucket/in"))
    assert list_files("s3a://bucket/in", recursive=True) == []


def test_glob_expands_to_matching_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A job or bulk load must read exactly the files from which it derives its token."""
    monkeypatch.chdir(tmp_path)
    write(
        tmp_path,
        *(
            f"in/{name}"
            for name in ("b.ndjson", "a.ndjson", "_c.ndjson", ".d.ndjson", "[e].ndjson", "_f=1.ndjson", "g._COPYING_")
        ),
    )
    expected_names = ["in/[e].ndjson", "in/_f=1.ndjson", "in/a.ndjson", "in/b.ndjson"]
    require_files(["in/*.ndjson"], None)
    assert expand_glob("in/*.ndjson") == expected_names
    assert expand_glob(f"file://{tmp_path}/in/*.ndjson") == [f"file://{tmp_path}/{name}" for name in expected_names]
    with resolve_files(["in/*.ndjson"], None) as paths:
        assert paths == [str(tmp_path / name) for name in expected_names]
        assert identify_files(paths) == identify_files(expected_names)
    # A literal file name wins. Hadoop-only patterns and remote patterns are left to Spark.
    for path in (
        "in/[e].ndjson",
        "in/{a,b}.ndjson",
        "in/[^a].ndjson",
        "in/x*.ndjson",
        "in/a.ndjson",
        "s3a://bucket/*.ndjson",
        "in",
        "in/g*",
    ):
        assert expand_glob(path) == [path]
    with pytest.raises(NotFound, match="there is no such file. Patterns are expanded only on the local disk"):
        identify_files(["in/{a,b}.ndjson"])


@pytest.mark.parametrize(
    ("location", "uri"),
    [
        ("s3a://bucket/in/a b[1].csv", "s3://bucket/in/a%20b%5B1%5D.csv"),
        ("s3://bucket/what?.csv", "s3://bucket/what%3F.csv"),
        ("s3://bucket/100%25.csv", "s3://bucket/100%2525.csv"),
        ("s3://bucket/in?region=eu-west-1", "s3://bucket/in?region=eu-west-1"),
        ("abfss://box@account.dfs.core.windows.net/a b", "abfss://box@account.dfs.core.windows.net/a%20b"),
        ("hdfs://host:8020/in", "hdfs://host:8020/in"),
    ],
)
def test_location_is_escaped_as_uri(location: str, uri: str) -> None:
    assert _to_uri(location) == uri
