"""The program that wrote tests/data/format-2.tar.gz. Run it with release 13ed25d: ``write_format_2.py FOLDER``.

With release 0.11.0, it wrote tests/data/format-3.tar.gz.
"""

import sys

from lakelog import Lake, local_session

NOW = 1_700_000_000_000


def order(number, status, revision):
    return {"key": {"id": number}, "value": {"status": status, "revision": revision}, "partition": number % 2}


def write(spark, root):
    orders = Lake(spark, root, clock=lambda: NOW).create_topic(
        "orders",
        key="id BIGINT",
        value="status STRING, revision INT",
        partitions=2,
        config={"compaction.strategy": "column", "compaction.strategy.column": "revision"},
    )
    orders.append([order(number, "new", 1) for number in range(4)], token="first")
    orders.append([order(1, "shipped", 3), order(1, "late", 2), {**order(2, None, 2), "tombstone": True}])
    orders.roll()
    orders.clean(force=True)
    orders.snapshot(name="good", keep="forever")
    orders.append([order(3, "wrong", 9)], token="wrong")
    orders.merge()
    orders.restore("good")
    orders.commit("billing", orders.position())
    orders.append([order(4, "unmerged", 1)], token="last")


if __name__ == "__main__":
    write(local_session(), f"{sys.argv[1]}/lake")
