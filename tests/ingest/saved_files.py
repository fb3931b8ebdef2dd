"""Write input files."""

from __future__ import annotations

import pyarrow


def write(folder, contents):
    """Write files, compressed according to their extensions, and return their paths."""
    for name, content in contents.items():
        with pyarrow.output_stream(folder / name) as stream:
            stream.write(content if isinstance(content, bytes) else content.encode())
    return [str(folder / name) for name in contents]
