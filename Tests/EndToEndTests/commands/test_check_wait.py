"""`dunlin check --wait` returns when it is safe to kill a node."""

import json
from concurrent.futures import ThreadPoolExecutor

from support.dunlin import Client, scaled
from support.members import command


def wait(node, seconds, *flags):
    return command("check", "--wait", str(seconds), "--node", node.name, *flags, folder=node.control)


def test_a_node_that_is_killed_right_after_the_wait_loses_no_message(cluster, tmp_path):
    for number in range(scaled(2, 8)):
        first = cluster.node(f"a{number}", flags=["--data", str(tmp_path / f"a{number}")])
        second = cluster.node(f"b{number}", join=[first], flags=["--data", str(tmp_path / f"b{number}")])
        assert wait(first, 50).returncode == 0
        with Client(first, "logger", clean=False, expiry=600) as logger:
            logger.subscribe("alarms", 1)
        with Client(first) as sensor:
            sensor.publish("alarms", "hot", 1)
        first.kill()
        with Client(second, "logger", clean=False, expiry=600) as logger:
            assert logger.session_present and logger.payloads(1) == ["hot"]
        second.kill()


def test_check_wait_can_begin_before_the_node_starts_and_returns_once_it_has_a_replica(cluster):
    first = cluster.node(flags=["--replicas", "1"])
    first.kill()
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(wait, first, 50, "--json")
        first.start()
        cluster.node(join=[first])
        done = waiting.result()
    assert done.returncode == 0 and json.loads(done.stdout)["members"]["good"] == 2


def test_a_node_that_cannot_reach_its_seed_fails_check_wait_but_passes_a_plain_check(cluster):
    seed = cluster.node()
    seed.kill()
    node = cluster.node(join=[seed])
    done = wait(node, 1)
    assert done.returncode == 1 and "has not joined its cluster" in done.stderr
    assert command("check", folder=node.control).returncode == 0


def test_check_wait_exits_with_2_if_no_node_starts(tmp_path):
    done = command("check", "--wait", "1", folder=tmp_path)
    assert (done.returncode, done.stdout) == (2, "") and "no running node" in done.stderr


def test_check_wait_fails_at_once_if_several_nodes_run_and_none_is_selected(cluster):
    first, _second = cluster.grow(2)
    done = command("check", "--wait", "3600", folder=first.control)
    assert done.returncode == 2 and "choose one with --node" in done.stderr
