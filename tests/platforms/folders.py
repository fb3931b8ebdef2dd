"""A directory that only Spark can read."""

import uuid

from lakelog.api.binding.access import get_context
from lakelog.publishing import target
from lakelog.storage import tables


def mount(session, folder):
    """Mount a local directory in a Hadoop file system that pyarrow does not know, and return its URI there."""
    # Hadoop caches file systems by name.
    cluster = f"c{uuid.uuid4().hex}"
    session.conf.set(f"fs.viewfs.mounttable.{cluster}.link./mounted", folder.as_uri())
    return f"viewfs://{cluster}/mounted"


def read_published(lake):
    """Return the published names of the topic ``people`` by id."""
    return {
        row.id: row.name
        for row in tables.read(lake.spark, target.locate(get_context(lake.topic("people")).log)).collect()
    }
