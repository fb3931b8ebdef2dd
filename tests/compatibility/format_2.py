"""The stored lake of format 2."""

from __future__ import annotations

from pathlib import Path

ARCHIVE = Path(__file__).parent.parent / "data" / "format-2.tar.gz"
