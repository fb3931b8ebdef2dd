"""Locks on mounts that other hosts and users share."""

import errno
import fcntl
import os

import pytest

from lakelog import InvalidRequest, NotReady
from lakelog.model.names import TableRef
from lakelog.storage import mounts
from lakelog.storage.lock import is_locked, table_lock

MOUNTS = r"""22 1 8:1 / / rw,relatime shared:1 - ext4 /dev/sda1 rw
40 22 0:40 / /mnt/my\040bucket rw,nosuid - fuse.s3fs s3fs rw,user_id=0
41 22 0:41 / /mnt/shared rw - nfs4 files:/lake rw,vers=4.2,local_lock=none
42 41 0:42 / /mnt/shared/fast rw - nfs files:/fast rw,vers=3,local_lock=flock
"""


@pytest.fixture
def mount_table(tmp_path, monkeypatch):
    monkeypatch.setattr(mounts, "MOUNT_TABLE", str(tmp_path / "mountinfo"))
    (tmp_path / "mountinfo").write_text(MOUNTS)
    return tmp_path / "mountinfo"


@pytest.mark.parametrize(
    ("path", "description"),
    [
        ("/data/lake", None),
        ("/mnt/my bucket/lake", "a FUSE mount (fuse.s3fs)"),
        ("/mnt/shared/faster", None),
        ("/mnt/shared/fast/lake", "mounted with local_lock=flock (nfs)"),
    ],
)
def test_mounts_with_locks_on_one_host(mount_table, path, description):
    assert mounts.describe_host_only_locks(path) == description


def test_such_a_mount_needs_a_declaration_and_is_still_locked(mount_table, tmp_path, monkeypatch):
    mount_table.write_text(f"{MOUNTS}43 22 0:43 / {tmp_path.resolve()} rw - fuse.gcsfuse bucket rw\n")
    table = TableRef(path=f"{tmp_path}/orders/bronze")
    for _ in range(2):
        with pytest.raises(NotReady, match="two hosts can lose commits.*SINGLE_WRITER=true"), table_lock(None, table):
            pytest.fail("wrote although another host may write")
    monkeypatch.setenv("LAKELOG_SINGLE_WRITER", "true")
    with table_lock(None, table, creating=True):
        assert is_locked(table)


def test_lock_file_is_writable_for_the_writers_of_its_directory(tmp_path):
    locks = tmp_path / "_lakelog" / "locks"
    locks.mkdir(parents=True)
    locks.chmod(0o770)
    umask = os.umask(0o027)
    try:
        with table_lock(None, TableRef(path=f"{tmp_path}/orders/bronze")):
            assert (locks / "orders.bronze").stat().st_mode & 0o777 == 0o660
    finally:
        os.umask(umask)


def test_nfs_lock_without_write_access_names_the_fix(tmp_path, monkeypatch):
    def refuse(descriptor, operation):
        raise OSError(errno.EBADF, "Bad file descriptor")

    monkeypatch.setattr(fcntl, "flock", refuse)
    table = TableRef(path=f"{tmp_path}/orders/bronze")
    with pytest.raises(InvalidRequest, match="write access to that directory and its files"), table_lock(None, table):
        pass
