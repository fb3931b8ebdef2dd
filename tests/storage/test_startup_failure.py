"""The summary of a JVM that did not start."""

from lakelog.storage.local_spark.startup import _describe_startup_failure


def test_summary_skips_what_java_25_prints_on_every_start(tmp_path):
    log = tmp_path / "spark.log"
    log.write_text(
        "WARNING: Using incubator modules: jdk.incubator.vector\n"
        "WARNING: package sun.security.action not in java.base\n"
        "No space left on device\n"
    )
    summary = _describe_startup_failure(RuntimeError("The gateway exited"), log, 0)
    assert summary == "The gateway exited. No space left on device."
