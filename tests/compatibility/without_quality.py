"""Check that a topic with a suite loads nothing without Great Expectations. `nox -s without_quality` runs this."""

import json
import tempfile
from pathlib import Path

from lakelog import Lake, NotReady, local_session
from lakelog.job.commands.self_test import SUITE


def main():
    with tempfile.TemporaryDirectory() as folder:
        suite = Path(folder, "suites", "orders", "append.json")
        suite.parent.mkdir(parents=True)
        suite.write_text(json.dumps(SUITE))
        lake = Lake(local_session(), f"{folder}/lake")
        topic = lake.create_topic("orders", key="id BIGINT", value="revision BIGINT")
        try:
            topic.configure({"quality.suites": f"{folder}/suites"})
            topic.append([{"key": {"id": 1}, "value": {"revision": -1}}])
        except NotReady as error:
            assert "great-expectations is not installed" in str(error), error
        assert topic.ends() == {0: 0}, "the record was loaded unchecked"


if __name__ == "__main__":
    main()
