"""What a run still does while a bad file stops its source."""

import pytest

from lakelog import InvalidRecords


@pytest.mark.long
def test_revert_is_published_although_its_correction_is_invalid(lake, tmp_path):
    folder = tmp_path / "in"
    folder.mkdir()
    (folder / "1.csv").write_text("id,qty\n1,1\n")
    (folder / "2.csv").write_text("id,qty\n1,999\n")
    config = lake.init("stock", str(folder), key_columns="id", types="qty INT", yes=True)
    table = lake.run(config)[0].published["table"]
    lake.topic("stock").revert("2.csv", publish=False)
    (folder / "2.csv").write_text("id,qty\n1,many\n")

    for last_steps in (["publish", "clean"], ["append"]):
        with pytest.raises(InvalidRecords) as raised:
            lake.run(config)
        steps = [step["step"] for step in raised.value.details["runs"][0]["steps"]]
        assert steps[-len(last_steps) :] == last_steps
        assert dict(lake.spark.read.format("delta").load(table).collect()) == {1: 1}
