"""Unquoted and escaped text gives the values that were written, with the options ``quote`` and ``escapes``."""

import random

import pytest

from tests.ingest.formats.test_detection import read_csv

PIECES = ['"', ",", "\t", "|", "\n", "\r", "\\", "N", "n", "t", " ", "é", "NULL"]
LETTERS = {"\n": "\\n", "\r": "\\r", "\t": "\\t"}


def escape(value, delimiter, *, spells_controls):
    """Write a field as PostgreSQL does, or else as Snowflake does, with a backslash before the character itself."""
    if value is None:
        return "\\N"
    escapes = {character: f"\\{character}" for character in (delimiter, "\\", "\n", "\r")}
    return value.translate(str.maketrans(escapes | LETTERS if spells_controls else escapes))


@pytest.mark.parametrize("spells_controls", [True, False])
def test_escaped_text(spells_controls):
    for seed in range(300):
        rng = random.Random(seed)
        delimiter = rng.choice(",\t|")
        rows = []
        for index in range(rng.randint(1, 6)):
            texts = ["".join(rng.choices(PIECES, k=rng.randrange(5))) for _ in range(2)]
            rows.append([str(index), rng.choice([None, texts[0]]), texts[1]])
        lines = [
            delimiter.join(escape(value, delimiter, spells_controls=spells_controls) for value in row) for row in rows
        ]
        text = "\n".join([delimiter.join(["id", "name", "note"]), *lines]) + rng.choice(["", "\n"])
        if not text.endswith("\\\n"):
            assert read_csv(text, quote="none", escapes="backslash")[1] == rows, seed


def test_unquoted_text_is_right_with_the_option():
    pieces = [piece for piece in PIECES if piece not in "\t\n\r"]
    for seed in range(300):
        rng = random.Random(seed)
        rows = [[str(index), "".join(rng.choices(pieces, k=rng.randint(1, 4)))] for index in range(rng.randint(1, 6))]
        text = "".join(f"{key}\t{name}\n" for key, name in [("id", "name"), *rows])
        assert read_csv(text, quote="none")[1] == rows, seed
        # Without it, a value can lose its quotes, but no row disappears unnoticed.
        found = read_csv(text)[1]
        assert len(found) == len(rows) or any(isinstance(row, str) for row in found), seed
