"""PySpark records the call sites of the user's columns, and not those of lakelog's."""

from pyspark.errors import utils

from lakelog.storage import own_session
from lakelog.storage.workarounds.call_sites import skip_call_sites


def test_call_sites_are_skipped_only_in_lakelogs_own_code(monkeypatch):
    monkeypatch.setattr(utils, "_enable_debugging_cache", True)
    skip_call_sites(when=own_session.is_in_scope)
    with own_session.open_scope():
        assert not utils.is_debugging_enabled()
        with own_session.leave_scope():
            assert utils.is_debugging_enabled()
    assert utils.is_debugging_enabled()
