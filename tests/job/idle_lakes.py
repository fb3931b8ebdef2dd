"""A stored lake whose topics have nothing due, so that runs start no JVM. Without its directory, a topic fails."""

from __future__ import annotations

from pathlib import Path

from tests.tables import unpack_lake

PRICES = '[topics.prices]\nsources = ["./in"]\n'
WEBHOOK = '[alerts]\nwebhook = "env:HOOK"\n'


def configure(folder: Path, text: str) -> None:
    """Replace lakelog.toml in one step, because a continuous run may be reading it."""
    draft = folder / "draft.toml"
    draft.write_text(f'root = "./lake"\n{text}')
    draft.replace(folder / "lakelog.toml")


def unpack(folder: Path, text: str = PRICES) -> Path:
    unpack_lake(Path(__file__).parent.parent / "data" / "upgraded-8a4dbb1.tar.gz", folder)
    (folder / "in").mkdir()
    configure(folder, text)
    return folder


def count_commits(folder: Path) -> int:
    """Count the commits of all tables in the lake."""
    return len(list((folder / "lake").glob("**/_delta_log/*.json")))
