"""The library that simulates power cuts."""

import os
import subprocess
import sys

import pytest

from support.power import Disk

# One thread removes files while another creates files, which may reuse their inodes. A third syncs the directory.
WORKLOAD = """
import os, sys, threading

root, removal = sys.argv[1:]
directory = os.open(root, os.O_RDONLY)

def create(name):
    file = os.open(f"{root}/{name}", os.O_RDWR | os.O_CREAT)
    os.write(file, name.encode())
    os.fsync(file)
    os.close(file)

def remove():
    for number in range(100):
        if removal == "unlink":
            os.unlink(f"{root}/old-{number}")
        else:
            os.rename(f"{root}/old-{number + 1}", f"{root}/old-0")

def add():
    for number in range(100):
        create(f"new-{number}")

threads = [threading.Thread(target=remove), threading.Thread(target=add)]
for thread in threads:
    thread.start()
while any(thread.is_alive() for thread in threads):
    os.fsync(directory)
os.fsync(directory)
"""


@pytest.mark.parametrize("removal", ["unlink", "rename"])
def test_a_file_that_reuses_the_inode_of_a_file_being_removed_survives_a_power_cut(tmp_path, removal):
    disk = Disk(tmp_path)
    for _ in range(5):
        disk.empty()
        for number in range(101):
            (disk.root / f"old-{number}").touch()
        disk.settle()
        command = [sys.executable, "-c", WORKLOAD, disk.root, removal]
        subprocess.run(command, env=os.environ | disk.environment, check=True, timeout=60)
        disk.cut(seed=1, kept=0)
        assert sorted(path.read_text() for path in disk.root.glob("new-*")) == sorted(f"new-{n}" for n in range(100))
