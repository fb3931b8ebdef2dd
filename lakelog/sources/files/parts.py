"""Tell from their keys that the files of one date are the parts of one dump, whatever else their names say."""

from __future__ import annotations

import posixpath
from collections.abc import Sequence

from lakelog.errors import LakelogError, extend_message
from lakelog.ingest.inputs.opening import FileOptions
from lakelog.sources.files import advice, dumps
from lakelog.sources.files.deliveries import Delivery, group_by_date, take_inventory
from lakelog.sources.files.listing import File
from lakelog.sources.files.name_order import is_dated_by_folder
from lakelog.sources.files.settings import DirectorySettings


def find_parts(source: DirectorySettings, keys: Sequence[str]) -> str | None:
    """Say why the last date that has several dumps seems to have one dump in parts, or return None."""
    inventory = take_inventory(source, source.list_files(), {})
    firsts = {delivery.name: delivery.files[0] for delivery in inventory.deliveries}
    dates = [date for date in group_by_date(firsts[name] for name in source.sort(firsts)) if len(date.files) > 1]
    if not dates:
        return None
    first, *others = dates[-1].files
    return _describe_parts(source, first, others, keys)


def explain_mass_delete(
    error: LakelogError,
    topic: str,
    dump: Delivery,
    *,
    source: DirectorySettings,
    files: Sequence[File],
    keys: Sequence[str],
    allowed_hazards: Sequence[str],
) -> LakelogError:
    """Return the error for an unconfirmed dump, with advice that also covers future dumps.

    ``files`` are all the files of the source, among which the dump may have further parts.
    """
    counts = error.details["counts"]
    first = dump.files[0]
    others = [file for file in files if file not in dump.files]
    if not dump.has_parts and is_dated_by_folder(dump.name):
        for file in others:
            if posixpath.dirname(file.name) == posixpath.dirname(dump.name):
                return advice.build_folder_error(topic, dump.name, file.name, counts)
    siblings = group_by_date([first, *others])[0].files[1:]
    if reason := _describe_parts(source, first, siblings, keys):
        return advice.build_parts_error(topic, dump.name, reason, counts)
    is_empty = counts["deleted"] == sum(counts.values())
    extend_message(error, after=advice.advise_on_mass_deletes(topic, allowed_hazards, is_empty=is_empty))
    return error


def _describe_parts(source: DirectorySettings, file: File, others: Sequence[File], keys: Sequence[str]) -> str | None:
    """Say that files with the same date look like parts of one dump, because they share no keys.

    Return None if they do share a key, or if the source sets ``parts_by_date``.
    """
    if source.parts_by_date is not None or not others:
        return None
    options = FileOptions.of(**source.files)
    columns = source.mapping.trace_columns({key: key for key in keys})
    found = {
        item.name: known
        for item in [file, *others][: dumps.MAX_PARTS]
        if (known := set(dumps.read_keys(item, options, list(columns))))
    }
    if len(found) < 2 or len(set().union(*found.values())) < sum(map(len, found.values())):
        return None
    names = " and ".join(sorted(list(found)[:2]))
    return f"{names} have the same date and share no keys, so they are probably parts of one dump."
