"""A node's thread count depends on the cores that it may use, not on all cores of the machine."""

import os
import pathlib
import re
import subprocess

import pytest

from support.dunlin import BINARY, ENVIRONMENT, require
from support.network import namespaces_possible

DEFAULT_SHARDS = {"DUNLIN_SHARDS": None}


def threads(node):
    """The numbers of event loops for clients and of threads that verify passwords."""
    tasks = pathlib.Path(f"/proc/{node.process.pid}/task")
    names = " ".join(comm.read_text().strip() for comm in tasks.glob("*/comm"))
    # Every other event loop group has a single loop.
    loops = max(int(number) for number in re.findall(r"NIO-ELT-\d+-#(\d+)", names))
    return loops, len(re.findall(r"(?:^| )TP-#\d+", names))


@pytest.fixture
def passwords(tmp_path):
    file = tmp_path / "passwords"
    subprocess.run([BINARY, "passwd", file, "anna"], input="x\n", text=True, env=ENVIRONMENT, check=True)
    return ["--password-file", str(file)]


def test_a_node_pinned_to_one_core_sizes_its_thread_pools_for_one_core(cluster, passwords):
    cores = sorted(os.sched_getaffinity(0))
    require(len(cores) > 1, "one core only")
    all_cores = cluster.node(flags=passwords, environment=DEFAULT_SHARDS)
    one_core = cluster.node(flags=passwords, environment=DEFAULT_SHARDS, prefix=["taskset", "-c", str(cores[0])])
    assert threads(one_core) == (1, 1)
    assert threads(all_cores) > (1, 1)


@pytest.mark.parametrize(
    "group, limits",
    [
        ("0::/", {"cpu.max": "100000 100000"}),
        ("1:cpu:/", {"cpu/cpu.cfs_quota_us": "100000", "cpu/cpu.cfs_period_us": "100000"}),
    ],
    ids=["second generation", "first generation"],
)
def test_a_node_with_a_cgroup_quota_of_one_core_sizes_its_thread_pools_for_one_core(
    cluster, passwords, tmp_path, group, limits
):
    require(namespaces_possible(), "mounts need root")
    (tmp_path / "groups.own").write_text(f"{group}\n")
    for name, text in limits.items():
        file = tmp_path / "groups" / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(f"{text}\n")
    # Only the node sees these files in place of the machine's cgroups, which are not changed.
    script = 'mount --bind "$0" /sys/fs/cgroup && mount --bind "$0.own" /proc/$$/cgroup && exec "$@"'
    node = cluster.node(
        flags=passwords,
        environment=DEFAULT_SHARDS,
        prefix=["unshare", "--mount", "sh", "-c", script, str(tmp_path / "groups")],
    )
    assert threads(node) == (1, 1)
