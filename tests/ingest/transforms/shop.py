"""A lookup table, a function that joins it, and a topic named orders that is set up through the function."""

import textwrap
import warnings
from pathlib import Path

TOWNS = "SELECT * FROM VALUES (10, 'Ayr'), (20, 'Ely') AS towns (zip, town)"
MODULE = f'''
def clean(df):
    towns = df.sparkSession.sql("{TOWNS}")
    return df.join(towns, "zip", "left").withColumn("net", df.qty * 2).drop("zip")
'''


def join_towns(df, how="left"):
    """Join with a shuffle, which reorders the rows."""
    towns = df.sparkSession.sql(TOWNS).hint("merge")
    return df.join(towns, "zip", how).withColumn("net", df.qty * 2).drop("zip")


def write(path, text):
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    Path(path).write_text(textwrap.dedent(text).lstrip("\n"))


def succeed(cli, command):
    result = cli(command)
    assert result.code == 0, result
    return result.out + result.err


def read_table(spark, table, *columns):
    name = f"delta.`{Path(table).absolute()}`" if "/" in str(table) else table
    return sorted(map(tuple, spark.table(name).select(*columns or "*").collect()))


def check_adoption(lake, source, table):
    """Adopt a table that has the first of a source's two rows, (1, 1, 10) and (1, 3, 20). Only the second loads."""
    lake.spark.sql(f"CREATE TABLE delta.`{table}` USING delta AS SELECT 1 AS id, 1 AS qty, 'Ayr' AS town, 2 AS net")
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        adopted = lake.adopt(
            "orders", str(table), source=source, key_columns="id", order_by="qty", transform=join_towns
        )
    assert "join_towns" in adopted.to_json()
    lake.run(adopted.configuration)
    assert read_table(lake.spark, table) == [(1, 3, "Ely", 6)]
    assert lake.topic("orders").read().count() == 2


class Orders:
    """The topic from `Lake.init`. ``warnings`` has the text of those that the last call gave."""

    def __init__(self, lake, source, transform, **options):
        self.lake = lake
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always")
            self.config = lake.init("orders", source, transform=transform, **{"key_columns": "id", **options})
        self.warnings = " ".join(str(warning.message) for warning in caught)
        self.topic = lake.topic("orders")
        (self.source,) = self.config["topics"]["orders"]["sources"]

    def run(self):
        """Run the topic, and return the batches of its source."""
        (run,) = self.lake.run({"topics": {"orders": {"sources": [self.source]}}})
        (appended,) = (step.report for step in run.steps if step.step == "append")
        batches = appended["sources"][0]["batches"]
        self.warnings = " ".join(warning for batch in batches for warning in batch["warnings"])
        return batches

    def read(self, *columns):
        root = self.lake.root
        table = f"{root}/orders/published" if "/" in root else f"{root}.orders_published"
        return read_table(self.lake.spark, table, *columns)
