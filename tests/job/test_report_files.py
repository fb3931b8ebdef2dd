"""Who can read the files that a run writes."""

import os
import stat

import pytest

from lakelog.run.reporting import report_files


@pytest.mark.parametrize("umask", [0o077, 0o022])
def test_a_report_is_private_unless_its_file_was_shared_and_metrics_are_readable(tmp_path, umask):
    def read_mode(name):
        return stat.S_IMODE((tmp_path / name).stat().st_mode)

    (tmp_path / "shared.json").touch()
    (tmp_path / "shared.json").chmod(0o640)
    previous = os.umask(umask)
    try:
        report_files.write(tmp_path / "new.json", "{}")
        report_files.write(tmp_path / "shared.json", "{}")
        report_files.write_metrics(tmp_path / "lake.prom", [])
    finally:
        os.umask(previous)
    assert [read_mode(name) for name in ("new.json", "shared.json", "lake.prom")] == [0o600, 0o640, 0o644]
