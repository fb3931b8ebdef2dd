"""Make the readers treat small files as large ones."""

import pytest

from lakelog.ingest.files import csv_files, csv_pieces, lines, tasks


def treat_as_large(patch: pytest.MonkeyPatch, *, piece_bytes: int = 2000) -> None:
    """Convert values with Arrow, split CSV files, and spread the rows of the files that cannot be split."""
    patch.setattr(tasks, "LARGE_INPUT_BYTES", 0)
    patch.setattr(lines, "LARGE_INPUT_BYTES", 0)
    patch.setattr(csv_files, "SPLIT_BYTES", piece_bytes)
    patch.setattr(csv_pieces, "PIECE_BYTES", piece_bytes)
    patch.setattr(tasks, "SPREAD_BYTES", piece_bytes)
    patch.setattr(tasks, "SPREAD_ROWS", 50)
    patch.setattr(tasks, "MAX_SPREAD_TASKS", 3)
