"""A node has the flags that it is given, whatever is loaded into its process."""

import subprocess

import pytest

from support.dunlin import BINARY, ENVIRONMENT, PATIENCE
from support.preloaded import library
from support.wire import CONNACK, Raw, connect

NOT_AUTHORIZED = 0x87


@pytest.fixture
def agent():
    """The environment of a program into which an agent is loaded that sets a variable before it begins."""
    return {"LD_PRELOAD": str(library("agent"))}


def test_flags_hold_though_a_library_has_set_a_variable_before(cluster, tmp_path, agent):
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
def test_arguments_may_be_empty_or_no_text(agent):
    """They are found in another way than usual, and come to the same."""
    for arguments in [["--mqtt-port", "4711"], ["--name", ""], [b"--name=\xff\xfe"], [""], ["--no-such-flag"]]:
        usual, watched = (
            subprocess.run(
                [BINARY, "config", *arguments], capture_output=True, timeout=PATIENCE, env=ENVIRONMENT | extra
            )
            for extra in ({}, agent)
        )
        assert (watched.returncode, watched.stdout, watched.stderr) == (usual.returncode, usual.stdout, usual.stderr)
