"""A lake in a catalog follows a directory on S3 whose keys are only in the Spark session."""

import json
import subprocess
import sys

import pytest

from lakelog import Lake, local_session
from tests.cluster.commands import SESSION
from tests.cluster.servers import BUCKET, Store, run_moto
from tests.platforms.connect_server import connect_to
from tests.platforms.folders import read_published
from tests.races.processes import build_environment


def follow_folder(session, store, name):
    def upload(file, text):
        store.client().put_object(Bucket=BUCKET, Key=f"{name}/{file}", Body=text.encode())

    session.sql(f"CREATE SCHEMA {name}")
    lake = Lake(session, name)
    upload("day 1.csv", "id,name\n1,Ann\n2,Bo\n")
    config = lake.init("people", f"s3a://{BUCKET}/{name}", key_columns="id")
    upload("day 2.json", json.dumps({"id": 2, "name": "Cy"}, indent=2))
    lake.run(config)
    return sorted(read_published(lake).values())


def main(endpoint):
    store = Store(endpoint)
    spark = local_session(master="local[2]", memory="1g", s3=True, config={**SESSION, **store.spark})
    # The client goes first, because a classic session shares its keys with the process.
    with connect_to(spark) as client:
        remote = follow_folder(client, store, "remote")
    print(json.dumps([remote, follow_folder(spark, store, "classic")]))


@pytest.mark.integration
@pytest.mark.long
@pytest.mark.java
def test_session_keys_suffice(tmp_path):
    environment = build_environment(AWS_ACCESS_KEY_ID="", AWS_SECRET_ACCESS_KEY="")
    with run_moto(tmp_path) as store:
        command = [sys.executable, "-m", __name__, store.endpoint]
        result = subprocess.run(command, env=environment, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stderr[-4000:]
    assert json.loads(result.stdout.splitlines()[-1]) == [["Ann", "Cy"]] * 2


if __name__ == "__main__":
    main(sys.argv[1])
