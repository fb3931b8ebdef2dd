"""Run the guide's dbt model with dbt-spark, and compare it with the published table. Started by ``nox -s dbt``."""

import json
import os
import tempfile
from pathlib import Path

from lakelog import Lake, local_session
from tests.docs.pages import parse_blocks, read_page

NO_TELEMETRY = {"DO_NOT_TRACK": "1", "DBT_SEND_ANONYMOUS_USAGE_STATS": "false"}
# The method `session` uses the Spark session of this process. It requires a host, but does not connect to it.
TARGET = {"type": "spark", "method": "session", "host": "localhost", "schema": "analytics"}


def write_project(folder):
    blocks = parse_blocks(read_page("docs/guides/other-tools.md"))
    guide = {block.language: block.text for block in blocks if block.mark == "not run: nox -s dbt runs it"}
    files = {
        "dbt_project.yml": json.dumps({"name": "shop", "profile": "shop"}),
        "profiles.yml": json.dumps({"shop": {"target": "test", "outputs": {"test": TARGET}}}),
        "models/sources.yml": guide["yaml"],
        "models/current_orders.sql": guide["sql"],
    }
    (folder / "models").mkdir()
    for name, text in files.items():
        (folder / name).write_text(text)


def check_model(spark, folder):
    os.environ.update(NO_TELEMETRY)
    from dbt.cli.main import dbtRunner

    settings = {"publish.table": "sales.orders", "publish.time.column": "_published_at"}
    lake = Lake(spark, folder / "lake")
    orders = lake.create_topic("orders", key="order_id BIGINT", value="status STRING", settings=settings)

    def expect(statuses):
        orders.merge()
        orders.publish()
        result = dbtRunner().invoke(["run", "--project-dir", str(folder), "--profiles-dir", str(folder)])
        assert result.success, result.exception
        model = sorted(spark.table("analytics.current_orders").collect())
        assert [(row.order_id, row.status) for row in model] == list(statuses.items()), model
        assert model == sorted(spark.table("sales.orders").collect())

    expect({})
    orders.append([{"order_id": key, "status": "new"} for key in (1, 2, 3)])
    expect({1: "new", 2: "new", 3: "new"})
    orders.snapshot("good")
    orders.append(
        [{"order_id": 1, "status": "paid"}, {"order_id": 2, "_tombstone": True}, {"order_id": 4, "status": "new"}]
    )
    expect({1: "paid", 3: "new", 4: "new"})
    orders.restore("good")
    expect({1: "new", 2: "new", 3: "new"})


def main():
    with tempfile.TemporaryDirectory() as directory:
        folder = Path(directory)
        write_project(folder)
        # Hive keeps its local metastore in the working directory.
        os.chdir(folder)
        config = {"spark.sql.catalogImplementation": "hive", "spark.sql.warehouse.dir": str(folder / "warehouse")}
        spark = local_session(master="local[2]", memory="2g", config=config, brief=True)
        try:
            check_model(spark, folder)
        finally:
            spark.stop()
    print("The model equals the published table after each run.")


if __name__ == "__main__":
    main()
