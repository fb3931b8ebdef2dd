"""Read CSV files on Spark: large ones in pieces across tasks, and the others whole."""

from __future__ import annotations

import contextlib
import functools
import itertools
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest, NotReady
from lakelog.ingest.columns import fold_name
from lakelog.ingest.files import csv, csv_pieces, tasks
from lakelog.ingest.files.csv_pieces import PieceKey, Survey, cut_pieces
from lakelog.ingest.files.detection import CsvLayout, CsvSettings, HeaderError, detect_csv_layout
from lakelog.ingest.files.file_order import format_file_path
from lakelog.ingest.files.file_set import require_unchanged, to_paths
from lakelog.ingest.files.lines import has_long_line
from lakelog.ingest.files.tasks import SAMPLE_BYTES, FileState, SampledStream, describe_read_error
from lakelog.ingest.values import canonical
from lakelog.ingest.values.canonical import convert_texts
from lakelog.model.records import format_ddl
from lakelog.storage import frames

if TYPE_CHECKING:
    import pyarrow
    from pyspark.sql import DataFrame, SparkSession
    from pyspark.sql.types import DataType

# Files of at least this many bytes are read in pieces. Arrow's parser then saves more than the additional job costs.
SPLIT_BYTES = 2 << 20
# The extensions that Hadoop decompresses besides those of `tasks.CODECS`.
HADOOP_CODECS = (".deflate", ".snappy")
PIECE_COLUMNS = "src STRING, block BIGINT, number BIGINT, data BINARY"
SAMPLE_COLUMNS = "sample BINARY, complete BOOLEAN, failure STRING"


class CsvFiles(NamedTuple):
    """The rows of CSV files, the layout of one file, whose columns all must have, and each file's state by URI."""

    rows: DataFrame
    layout: CsvLayout
    states: dict[str, FileState]


def read_csv(
    spark: SparkSession,
    paths: Sequence[str],
    settings: CsvSettings,
    types: Mapping[str, DataType],
    *,
    may_split: bool = True,
    find_texts: Callable[[Sequence[str]], Sequence[int]] = lambda names: (),
) -> CsvFiles:
    """Read CSV files as strings.

    The columns are ``src``, ``block``, ``line`` (where the record starts), ``problem`` (why it is unreadable), ``rest``
    (whether the rest of the file was skipped too), ``raw`` (the text of an unreadable record), ``doubt`` (from
    `csv.find_doubt`, where ``find_texts`` says), ``c0``, ``c1``, and so on, and ``notes`` (in some of a
    file's rows, what was detected or skipped). If the input is large, a column whose folded name is in ``types`` also
    has the result of `canonical.convert_texts`, as ``v0``, ``v1``, and so on.

    Raises:
        InvalidRequest: The encoding or the header is invalid.
        Refused: A large file changed while its pieces were read (SOURCE_CHANGED).

    Cost: for remote files, two small Spark jobs, or three if one is large. One job reads the large files and caches
    their text, and a small one follows if records span pieces. The rows are parsed lazily.
    """
    tasks.ship_modules(canonical.__name__, csv.__name__, csv_pieces.__name__, __name__)
    uris = tasks.list_input_files(spark.read.text(list(paths)))
    states = tasks.read_states(spark, paths, uris)
    sizes = {uri: state.size for uri, state in states.items()}
    large = {uri for uri in sizes if sizes[uri] >= SPLIT_BYTES and _has_plain_lines(spark, uri, settings)}
    path, layout = _detect_first_layout(spark, paths, {uri: uri in large for uri in sizes}, settings)
    is_large_input = sum(sizes.values()) >= tasks.LARGE_INPUT_BYTES
    names = list(map(fold_name, layout.names))
    settings = settings._replace(text_fields=tuple(find_texts(names)))
    typed = {index: types[name] for index, name in enumerate(names) if is_large_input and name in types}
    type_names = {index: data_type.simpleString() for index, data_type in typed.items()}
    texts = ", ".join(f"c{index} STRING" for index in range(len(names)))
    columns = f"src STRING, line BIGINT, problem STRING, rest BOOLEAN, raw STRING, doubt STRING, {texts}, notes STRING"
    values = "".join(f", v{index} {format_ddl(data_type)}" for index, data_type in typed.items())

    parts = []
    whole = set(sizes)
    split = None
    if may_split and large and csv_pieces.is_splittable(layout):
        # On serverless compute, only a topic has a place to cache the pieces, and inference has no topic.
        with contextlib.suppress(NotReady):
            split = _split_files(spark, sorted(large), layout, settings)
    if split is not None:
        require_unchanged(spark, paths, states)
        pieces, read_pieces, unsplit = split
        convert = functools.partial(convert_columns, read=read_pieces, types=type_names)
        parts.append(pieces.mapInArrow(convert, f"{columns}, block BIGINT{values}"))
        whole = whole - large | unsplit
    if whole:
        read = functools.partial(csv.read_batches, names=layout.names, of=path, settings=settings)
        convert = functools.partial(convert_columns, read=read, types=type_names)
        rows = tasks.map_files(spark, to_paths(sorted(whole)) if parts else paths, convert, columns + values)
        parts.append(tasks.spread_rows(rows.selectExpr("*", "0L AS block"), [sizes.get(uri, 0) for uri in whole]))
    return CsvFiles(functools.reduce(lambda left, right: left.unionByName(right), parts), layout, states)


def _has_plain_lines(spark: SparkSession, uri: str, settings: CsvSettings) -> bool:
    """Return whether Spark can split a file into lines. It would buffer a line of any length."""
    if tasks.get_codec(uri) or uri.endswith(HADOOP_CODECS):
        return False
    local = tasks.resolve_local_files(spark, [uri])
    try:
        return not local or not has_long_line(local[0], settings.max_record_bytes, line_ends=b"\n")
    except OSError:
        return False


def _read_lines(spark: SparkSession, uris: Sequence[str]) -> DataFrame:
    """Read the lines of files as bytes, with any carriage returns."""
    lines = tasks.create_text_reader(spark, uris).option("lineSep", "\n").text(to_paths(uris))
    return lines.selectExpr(
        "_metadata.file_path AS src", "_metadata.file_block_start AS block", "binary(value) AS text"
    )


def _detect_first_layout(
    spark: SparkSession, paths: Sequence[str], is_large: Mapping[str, bool], settings: CsvSettings
) -> tuple[str, CsvLayout]:
    """Return the path and the layout of the first file that is not blank."""
    for uri in is_large:
        path = format_file_path(uri)
        for row in _read_sample(spark, uri, is_large=is_large[uri]):
            try:
                layout = detect_csv_layout(bytes(row["sample"]), row["complete"], path, settings)
            except HeaderError as error:
                line, reason = error.args
                raise InvalidRequest(f"{path}, line {line}: {row['failure'] or reason}.", file=path) from error
            if layout is not None:
                return path, layout
    raise InvalidRequest(f"{paths[0]} is empty: a CSV file must start with a line of column names.", file=paths[0])


def _read_sample(spark: SparkSession, uri: str, *, is_large: bool) -> list[Any]:
    """Return the result of `read_sample` for a file. A large remote one is not downloaded."""
    if local := tasks.resolve_local_files(spark, [uri]):
        try:
            with tasks.open_stream(f"file:{local[0]}", None) as data:
                return list(next(read_sample(uri, data)).to_pylist())
        except OSError as error:
            path = format_file_path(uri)
            raise InvalidRequest(f"{path} {describe_read_error(error)}.", effect=NOTHING_WRITTEN, file=path) from error
    if is_large:
        return _read_lines(spark, [uri]).filter("block = 0").mapInArrow(sample_lines, SAMPLE_COLUMNS).take(1)
    return tasks.map_files(spark, to_paths([uri]), read_sample, SAMPLE_COLUMNS).collect()


def _split_files(
    spark: SparkSession, uris: Sequence[str], layout: CsvLayout, settings: CsvSettings
) -> tuple[DataFrame, Callable[..., Iterator[pyarrow.RecordBatch]], set[str]]:
    """Cut files into pieces. Return those, the function that parses them, and the files that must be read whole."""
    survey = functools.partial(csv_pieces.survey_pieces, layout=layout, settings=settings)
    # The cache keeps the pieces the same for both passes, and saves a second download.
    surveyed = frames.checkpoint_lazily(_read_lines(spark, uris).mapInArrow(survey, f"{PIECE_COLUMNS}, survey STRING"))
    pieces = surveyed.drop("survey")
    plans = {}
    unsplit = set()
    for src, rows in itertools.groupby(sorted(surveyed.drop("data").collect()), key=lambda row: row["src"]):
        surveys = {(src, row["block"], row["number"]): Survey.parse(row["survey"]) for row in rows}
        if plan := csv_pieces.plan_file(surveys, settings.max_record_bytes):
            plans[src] = plan
        else:
            unsplit.add(src)
    spans = [span for plan in plans.values() for span in plan.spans.values()]
    continuations: dict[PieceKey, bytes] = {}
    if lines := {key: count for span in spans for key, count in span.continued_in.items()}:
        starts = pieces.mapInArrow(functools.partial(csv_pieces.read_continuations, lines=lines), PIECE_COLUMNS)
        continuations = {(src, block, number): bytes(data) for src, block, number, data in starts.collect()}
    read = functools.partial(csv_pieces.read_pieces, plans=plans, continuations=continuations, settings=settings)
    return pieces, read, unsplit


# ---- runs on executors ----


def read_sample(src: str, data: Any) -> Iterator[pyarrow.RecordBatch]:
    """Yield one row: the start of a file, whether that is all of it, and why reading failed, if it did."""
    import pyarrow

    stream = SampledStream(data)
    failure = describe_read_error(stream.error) if stream.error else ""
    yield pyarrow.RecordBatch.from_pylist([{"sample": stream.sample, "complete": stream.complete, "failure": failure}])


def sample_lines(batches: Iterable[pyarrow.RecordBatch]) -> Iterator[pyarrow.RecordBatch]:
    """Yield the result of `read_sample` from the first lines of a large file."""
    import pyarrow

    for _, data in itertools.islice(cut_pieces(batches), 1):
        yield pyarrow.RecordBatch.from_pylist([{"sample": data[:SAMPLE_BYTES], "complete": False, "failure": ""}])


def convert_columns(
    *source: Any, read: Callable[..., Iterator[pyarrow.RecordBatch]], types: Mapping[int, str]
) -> Iterator[pyarrow.RecordBatch]:
    """Read batches from a source, and add the usual values of the columns at the positions in ``types``."""
    import pyarrow

    for batch in read(*source):
        values = {f"v{index}": convert_texts(batch[f"c{index}"], type_name) for index, type_name in types.items()}
        yield pyarrow.RecordBatch.from_arrays([*batch.columns, *values.values()], [*batch.schema.names, *values])
