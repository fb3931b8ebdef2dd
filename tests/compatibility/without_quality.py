"""Check that no suite is skipped without Great Expectations. `nox -s without_quality` runs this."""

import json
import tempfile
from pathlib import Path

from lakelog import Lake, LakelogError, local_session

# Each rejects the record. lakelog evaluates the first itself, and needs the library for the second.
EXPECTATIONS = {
    "positive_revision": {
        "type": "expect_rows_to_satisfy",
        "kwargs": {"name": "positive_revision", "expression": "revision > 0"},
    },
    "great-expectations is not installed": {
        "type": "expect_column_mean_to_be_between",
        "kwargs": {"column": "revision", "min_value": 0},
    },
}


def main():
    with tempfile.TemporaryDirectory() as folder:
        suite = Path(folder, "suites", "orders", "append.json")
        suite.parent.mkdir(parents=True)
        lake = Lake(local_session(brief=True), f"{folder}/lake")
        topic = lake.create_topic("orders", key="id BIGINT", value="revision BIGINT")
        for message, expectation in EXPECTATIONS.items():
            suite.write_text(json.dumps({"name": "orders", "expectations": [expectation]}))
            try:
                topic.configure({"quality.suites": f"{folder}/suites"})
                topic.append([{"key": {"id": 1}, "value": {"revision": -1}}])
            except LakelogError as error:
                print(f"{error.name}: {error}")
                assert message in str(error) or "great-expectations is not installed" in str(error)
            assert topic.ends() == {0: 0}, "the record was loaded unchecked"


if __name__ == "__main__":
    main()
