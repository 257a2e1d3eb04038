"""A node reads its flags correctly, whatever library is preloaded into its process."""

import subprocess

import pytest

from support.dunlin import BINARY, ENVIRONMENT, PATIENCE
from support.preloaded import library
from support.wire import CONNACK, Raw, connect

NOT_AUTHORIZED = 0x87


@pytest.fixture
def agent():
    """The environment that preloads a library which sets a variable before the program starts."""
    return {"LD_PRELOAD": str(library("agent"))}


def test_flags_apply_even_if_a_preloaded_library_has_set_a_variable(cluster, tmp_path, agent):
    passwords = tmp_path / "passwords"
    command = [BINARY, "passwd", str(passwords), "alice", "--iterations", "4096"]
    subprocess.run(command, check=True, input="secret\n", text=True, timeout=PATIENCE, env=ENVIRONMENT | agent)
    node = cluster.node("watched", flags=["--password-file", str(passwords)], ports={"ws": "off"}, environment=agent)
    assert (node.ready["name"], node.ready["ws"]) == ("watched", "off")
    with Raw(node.mqtt) as stranger:
        stranger.send(connect("c"))
        first, body = stranger.packet()
        assert (first, body[1]) == (CONNACK, NOT_AUTHORIZED)


@pytest.mark.full
def test_empty_and_non_utf8_arguments_are_read_the_same_with_a_preloaded_library(agent):
    """The node locates its arguments differently in this case, and must get the same result."""
    for arguments in [["--mqtt-port", "4711"], ["--name", ""], [b"--name=\xff\xfe"], [""], ["--no-such-flag"]]:
        usual, watched = (
            subprocess.run(
                [BINARY, "config", *arguments], capture_output=True, timeout=PATIENCE, env=ENVIRONMENT | extra
            )
            for extra in ({}, agent)
        )
        assert (watched.returncode, watched.stdout, watched.stderr) == (usual.returncode, usual.stdout, usual.stderr)
