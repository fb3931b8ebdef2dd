"""Fixtures that parse input without writing a table."""

from dataclasses import replace

import pytest

from lakelog.ingest.inputs.drift import parse_with_drift
from lakelog.ingest.inputs.mapping import apply_mapping
from lakelog.ingest.inputs.opening import FileOptions, open_input
from lakelog.model.mapping import RowMapping
from lakelog.model.records import Types
from lakelog.storage import frames
from lakelog.storage.offered_session import offer_session
from tests.platforms.folders import mount


@pytest.fixture
def parse_rows(spark):
    """Parse a source for the given types, and return the request's rows."""

    def parse(source, key, value, *, policy="fail", mapping=None, partial=False, **options):
        types = Types(frames.parse_type(spark, key, what="key"), frames.parse_type(spark, value, what="value"))
        opened = open_input(spark, source, FileOptions.of(**options), types)
        if partial:
            opened = replace(opened, origin=replace(opened.origin, partial=True))
        if mapping:
            opened = apply_mapping(opened, RowMapping.of(**mapping), types, raw=False, ignore_unknown=False)
        return parse_with_drift(opened, types, policy, raw=False)[0].rows

    return parse


@pytest.fixture
def read_texts(parse_rows):
    """Parse a source into ``key value`` as Spark prints them, or the problem, for each record in input order."""

    def read(*arguments, **options):
        text = "coalesce(substring_index(problem, '\\t', -1), concat_ws(' ', string(key), string(value)))"
        rows = parse_rows(*arguments, **options).selectExpr("coalesce(src, '')", "row_order", text).collect()
        return [row[2] for row in sorted(rows)]

    return read


@pytest.fixture(params=["disk", pytest.param("remote", marks=pytest.mark.long)])
def locate(request, spark, tmp_path):
    """Spell paths below ``tmp_path`` as they are, and then in a file system that only Spark can read."""
    root = mount(spark, tmp_path) if request.param == "remote" else str(tmp_path)

    def spell(paths):
        if isinstance(paths, list):
            return list(map(spell, paths))
        return str(paths).replace(str(tmp_path), root)

    with offer_session(spark):
        yield spell
