"""A cluster under load is restarted node by node, and then survives a death. `loaded.py` says what is checked.

With `--full`, the nodes first run the last release.
"""

import os
import signal
import subprocess

import pytest

from support import dunlin
from support.crowd import Crowd
from support.data_files import database_format
from support.dunlin import OLD_BINARY, Client, settle, unique
from support.failover import told, wait_for_copies
from support.storage import retained
from support.tiers import full_only

pytestmark = pytest.mark.alone


@pytest.mark.parametrize("count", [2, full_only(3)])
def test_a_rolling_upgrade_loses_no_messages_and_leaves_every_node_with_a_replica(
    cluster, tmp_path, monkeypatch, seed, count
):
    nodes = []
    with monkeypatch.context() as patch:
        patch.setattr(dunlin, "BINARY", OLD_BINARY)
        for number in range(count):
            flags = ["--data", str(tmp_path / f"data{number}")]
            nodes.append(cluster.node(f"n{number}", join=nodes[:1], flags=flags))
    # Replicas must be in sync before the upgrade and in every mix of old and new nodes.
    wait_for_copies(nodes)
    crowd = Crowd(nodes, seed)
    for node in nodes:
        assert os.path.samefile(f"/proc/{node.process.pid}/exe", OLD_BINARY)
        node.join = nodes
        with told(f"restart of {node.name}", seed):
            crowd.go_home()
            crowd.go_on(1000)
            crowd.open.remove(node)
            crowd.during(node.terminate)
            crowd.go_on(crowd.random.randrange(1, 1000))
            crowd.start(node)
            crowd.go_on(1000)
            crowd.settle()
            crowd.during(lambda: wait_for_copies(nodes))
    with told("a death afterwards", seed):
        crowd.during(lambda: wait_for_copies(nodes))
        crowd.go_home()
        crowd.go_on(1000)
        crowd.kill(crowd.random.choice(nodes))
        crowd.go_on(1000)
        crowd.settle()
    print(crowd.figures())


@pytest.mark.full
def test_sessions_that_begin_while_one_of_three_nodes_is_frozen_survive_each_step_of_an_upgrade(
    cluster, tmp_path, monkeypatch
):
    nodes = []
    with monkeypatch.context() as patch:
        patch.setattr(dunlin, "BINARY", OLD_BINARY)
        for number in range(3):
            # With this profile, a frozen node stays a member for twenty seconds.
            flags = ["--data", str(tmp_path / f"data{number}"), "--gossip-profile", "wan"]
            nodes.append(cluster.node(f"n{number}", join=nodes[:1], flags=flags))
    for upgraded in nodes:
        wait_for_copies(nodes)
        upgraded.join = nodes
        upgraded.terminate()
        upgraded.start()
        for frozen in nodes:
            wait_for_copies(nodes)
            first, second = (node for node in nodes if node is not frozen)
            topic, name = unique("frozen"), unique("client")
            frozen.pause()
            try:
                with Client(first, name, clean=False, expiry=300) as client:
                    client.subscribe(topic, 1)
                    settle(client, topic, [second])
                with Client(second) as publisher:
                    publisher.publish(topic, "queued", 1)
            finally:
                frozen.process.send_signal(signal.SIGCONT)
            with Client(frozen, name, clean=False, expiry=300) as client:
                assert client.session_present
                assert client.payloads(1) == ["queued"]
    assert not any("malformed" in node.log() for node in nodes)


@pytest.mark.full
def test_a_downgrade_works_unless_the_storage_format_is_newer(cluster, tmp_path, monkeypatch):
    data = tmp_path / "data"
    with monkeypatch.context() as patch:
        patch.setattr(dunlin, "BINARY", OLD_BINARY)
        node = cluster.node(flags=["--data", str(data)])
        old_command = node.command()
    assert node.terminate() == 0
    old_format = database_format(data)
    with dunlin.Client(node.start()) as client:
        client.publish("kept", "value", 1, retain=True)
    node.kill()
    if (new_format := database_format(data)) == old_format:
        monkeypatch.setattr(dunlin, "BINARY", OLD_BINARY)
    else:
        environment = dunlin.ENVIRONMENT | {"DUNLIN_CONTROL_SOCKET": "off"}
        done = subprocess.run(old_command, capture_output=True, text=True, timeout=dunlin.PATIENCE, env=environment)
        assert done.returncode == 1 and f"format {new_format}" in done.stderr, done.stderr
    assert retained(node.start(), "kept", 1) == {"kept": "value"}
