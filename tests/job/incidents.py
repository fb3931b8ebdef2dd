"""A topic from ``init`` in the working directory, for tests that judge it by its published table."""

from pathlib import Path

from deltalake import DeltaTable

INIT = "init orders ./in --key-columns id --order-by none --delete-when none --no-sync"
CHOICES = {"key_columns": "id", "order_by": "none", "delete_when": "none", "sync": False}


def deliver(name, *rows, header="id,amount"):
    """Write a file to the source's directory."""
    Path("in").mkdir(exist_ok=True)
    Path("in", name).write_text("".join(f"{line}\n" for line in (header, *rows)))


def open_published():
    return DeltaTable("lake/orders/published")
