"""Run a notebook as a Spark Connect client that has only the ``cluster`` extra, and print each cell's output as JSON.

Usage: python -m tests.platforms.notebook_client NOTEBOOK URL PARAMETERS_AS_JSON
"""

import contextlib
import io
import json
import sys
from pathlib import Path

OTHER_EXTRAS = (
    "confluent_kafka delta deltalake duckdb fastavro great_expectations msgspec obstore polars xxhash".split()
)


def run_notebook(path, url, parameters):
    sys.modules.update(dict.fromkeys(OTHER_EXTRAS))
    from pyspark.sql import SparkSession

    spark = SparkSession.builder.remote(url).getOrCreate()
    scope = {"__name__": "__main__"}
    outputs = {}
    for cell in json.loads(Path(path).read_text())["cells"]:
        if cell["cell_type"] != "code":
            continue
        source = "".join(cell["source"])
        if "import great_expectations" in source:
            del sys.modules["great_expectations"]
        with contextlib.redirect_stdout(io.StringIO()) as printed:
            exec(compile(source, cell["id"], "exec"), scope)
        outputs[cell["id"]] = printed.getvalue()
        if "parameters" in cell["metadata"].get("tags", ()):
            scope |= parameters
    with contextlib.suppress(Exception):
        spark.sql("SELECT * FROM typo_of_the_user")
    spark.stop()
    return outputs


if __name__ == "__main__":
    print(json.dumps(run_notebook(sys.argv[1], sys.argv[2], json.loads(sys.argv[3]))))
