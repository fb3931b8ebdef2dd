"""Purge the rows behind deletion vectors on an executor that is a process of its own, and so has no session.

The test starts this module as the driver process.
"""

import subprocess
import sys

import pyarrow.parquet
import pytest
from deltalake import DeltaTable, write_deltalake

from lakelog import local_session
from lakelog.model.names import TableRef
from lakelog.storage import purging
from lakelog.storage.local_spark.startup import LOOPBACK
from tests.cluster.servers import run_standalone_cluster
from tests.races.processes import REPOSITORY


def drive(master, path):
    spark = local_session(master=master, memory="1g", config={**LOOPBACK, "spark.executor.memory": "1g"}, brief=True)
    table = TableRef(path=path)
    spark.sql(f"DELETE FROM {table.sql()} WHERE id = 1").collect()
    purging.purge(spark, table, is_clustered=False)


@pytest.mark.integration
@pytest.mark.long
def test_no_live_file_keeps_a_deleted_row(tmp_path):
    table = tmp_path / "table"
    write_deltalake(table, pyarrow.table({"id": [1, 2, 3]}), configuration={"delta.enableDeletionVectors": "true"})
    with run_standalone_cluster(tmp_path / "cluster", workers=1) as master:
        subprocess.run([sys.executable, "-m", __name__, master, str(table)], cwd=REPOSITORY, check=True)

    assert list(table.glob("**/deletion_vector_*"))
    assert sorted(pyarrow.parquet.read_table(DeltaTable(table).file_uris())["id"].to_pylist()) == [2, 3]


if __name__ == "__main__":
    drive(*sys.argv[1:])
