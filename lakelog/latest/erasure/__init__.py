"""The list of erased keys, and the filters with which readers leave them out. `lakelog.erasure` erases them."""
