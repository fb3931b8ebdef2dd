"""Examine a directory for the setup of a topic."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from typing import ClassVar

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.ingest.inputs.opening import FileOptions
from lakelog.ingest.messages.kafka import DerivedTopic
from lakelog.model.hints import name_option, spell_option
from lakelog.model.input_settings import ALIASES, format_aliases
from lakelog.model.names import to_local_path
from lakelog.model.transform import Deliveries
from lakelog.sources.files import name_order
from lakelog.sources.files.deliveries import Delivery, take_inventory
from lakelog.sources.files.described import describe_files
from lakelog.sources.files.dumps import describe_last_dumps
from lakelog.sources.files.parts import find_parts
from lakelog.sources.files.sampling import layouts, reading, renamings, repeated_keys, text_options
from lakelog.sources.files.sampling.reading import FileSample
from lakelog.sources.files.settings import DirectorySettings
from lakelog.sources.sample import Additions, Chosen, Proposal, Sample, Sampler


class DirectorySampler(Sampler[DirectorySettings]):
    """Examines the files of a directory."""

    NEEDS_SPARK: ClassVar[bool] = False

    def check_locally(self) -> None:
        """Report a missing local directory, or a stray file in it."""
        if to_local_path(self.source.directory) is not None:
            reading.choose_files(self.source)

    def propose_reading(self, keys: Sequence[str], settled: Collection[str]) -> Proposal | None:
        """Propose which files to read, where their records are, and how their text is written."""
        if self.source.decode:
            return None
        if "pattern" not in settled and (proposal := self._propose_pattern(keys)):
            return proposal
        if "record_path" not in settled and (proposal := self._propose_record_path(keys)):
            return proposal
        options = FileOptions.of(**self.source.files)
        return text_options.propose_text_option(reading.choose_files(self.source), options, keys, settled)

    def _propose_pattern(self, keys: Sequence[str]) -> Proposal | None:
        """Select the topic's files if the directory holds several tables, or else stop with a pattern for each."""
        tables = layouts.find_tables(self.source, keys)
        if not tables:
            return None
        listed = "; ".join(f"{spell_option('pattern', name)} has {', '.join(tables[name][:6])}" for name in tables)
        reason = f"{self.source} seems to hold several tables: {listed}."
        alternative = f"To load all files into one table, add {spell_option('pattern', '*')}."
        own = [pattern for pattern in tables if layouts.name_table(pattern) == self.topic]
        if len(own) != 1:
            fix = f"Set up one topic for each, with its {name_option('pattern')}. {alternative}"
            raise InvalidRequest(reason, effect=NOTHING_WRITTEN, fix=fix, patterns=list(tables))
        return Proposal("pattern", own[0], reason, alternative)

    def _propose_record_path(self, keys: Sequence[str]) -> Proposal | None:
        """Select the array of records if the JSON files wrap them in an object."""
        files = reading.choose_files(self.source)
        # The array of one file may be empty.
        for file in dict.fromkeys((files[-1], files[0])):
            if paths := layouts.find_record_paths(file, self.source, keys):
                reason = f"{file.name} seems to have its records in {' or '.join(paths)}."
                alternative = f"If the outer object is the record, name its key with {name_option('key_columns')}."
                is_proven = len(paths) == 1 or paths[0].lower() in layouts.WRAPPER_NAMES
                return Proposal("record_path", paths[0], reason, alternative, is_proven=is_proven)
        return None

    def read(self, keys: Sequence[str], named: Collection[str]) -> Sample | DerivedTopic:
        """Sample the first files and the last."""
        return reading.sample_directory(self.start_spark, self.source, keys, named)

    def open_deliveries(self, sample: Sample, *, is_adopted: bool) -> Mapping[str, Deliveries]:
        """Open each sampled layout, whose files are the deliveries."""
        assert isinstance(sample, FileSample)
        source = self.source
        deliveries = [Delivery(file.name, [file]) for file in sample.files]
        if source.sync:
            # The part of a dump is described by that dump.
            deliveries += take_inventory(source, source.list_files(), {}).deliveries
        describe = describe_files(self.topic, source.directory, deliveries)
        return {name: source.deliver(self.topic, rows, describe) for name, rows in self.open_inputs(sample).items()}

    def find_dumps(self, sample: Sample, keys: Sequence[str]) -> str | None:
        """Compare the keys of the newest files."""
        if not (isinstance(sample, FileSample) and self.source.may_have_dumps):
            return None
        options = replace(FileOptions.of(**self.source.files), aliases=renamings.select_aliases(sample.renamings))
        return describe_last_dumps(reading.list_in_order(self.source), options, self._trace(keys))

    def propose_loading(self, keys: Sequence[str]) -> Proposal | None:
        """Make the files of each date one dump if they share no keys."""
        reason = find_parts(self.source, keys) if self.source.sync else None
        if reason is None:
            return None
        alternative = f"If each file holds the whole table, add {spell_option('parts_by_date', False)}."
        return Proposal("parts_by_date", True, reason, alternative)

    def declare(self, sample: Sample | DerivedTopic, chosen: Chosen) -> Additions:
        """Declare the order of the files and the columns that were renamed between them."""
        if not isinstance(sample, FileSample):
            return Additions()
        aliases = renamings.select_aliases(sample.renamings)
        is_ordered = self.source.sync or self.source.mapping.preset or self.source.file_order
        # An old job without an ordering column lets the last file to arrive win, and its successor must agree with it.
        by_arrival = chosen.by_arrival and chosen.adopted_table is not None and not is_ordered
        must_be_unique = chosen.is_key_guessed and not (chosen.order or chosen.by_arrival)
        return Additions(
            source={"file_order": name_order.ARRIVAL} if by_arrival else {},
            settings={ALIASES: format_aliases(aliases)} if aliases else {},
            warnings=[
                *renamings.describe_renamings(self.topic, sample.renamings),
                *repeated_keys.check_keys(sample.files, self._trace(chosen.keys), must_be_unique=must_be_unique),
            ],
        )

    def _trace(self, keys: Sequence[str]) -> list[str]:
        """List the key columns under the names that they have before ``select``."""
        return list(self.source.mapping.trace_columns(dict.fromkeys(keys)))
