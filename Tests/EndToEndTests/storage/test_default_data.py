"""A node without `--data` stores and replicates its data like any other."""

import subprocess

import pytest

from support import dunlin
from support.aging import expect_numbers, leave_session, put
from support.command_line import NO_PORTS, run, settings
from support.dunlin import CHECK, ENVIRONMENT, OLD_BINARY, PATIENCE
from support.failover import wait_for_copies
from support.members import command
from support.node_status import wait_for_routes
from support.tiers import full_only

NUMBERS = range(5)


@pytest.fixture
def start(cluster, state_home):
    def start(name=None, join=(), flags=()):
        return cluster.node(name, join, flags, environment={"XDG_STATE_HOME": str(state_home)})

    return start


def queue_on_each(nodes):
    for node in nodes:
        leave_session(node, f"logger-{node.name}", "alarms")
    wait_for_routes(*nodes)
    put(nodes[0], "alarms", *NUMBERS)


@pytest.mark.parametrize("failing", [[0], full_only([1]), full_only([2]), [0, 1, 2]], ids=str)
def test_three_nodes_with_only_the_join_flag_lose_nothing(start, failing):
    first = start()
    nodes = [first, start(join=[first]), start(join=[first])]
    wait_for_copies(nodes)
    queue_on_each(nodes)
    for index in failing:
        nodes[index].kill()
    if len(failing) == len(nodes):
        for node in nodes:
            node.start()
    for node in nodes:
        expect_numbers(nodes[failing[0] - 1], f"logger-{node.name}", NUMBERS)


def test_a_lone_node_says_what_it_remembers_and_how_to_start_afresh(start, state_home):
    first = start()
    first.wait_for_log("accepting clients")
    assert f"storing data in {state_home}/dunlin/n1" in first.log() and "earlier run" not in first.log()
    second = start(join=[first])
    wait_for_copies([first, second])
    leave_session(first, "logger", "alarms")
    put(first, "state", "on", retain=True)
    second.kill()
    first.kill()
    line = first.start().wait_for_log(".*earlier run.*")[0]
    assert f"stop the node and delete {state_home}/dunlin/n1" in line
    assert "members=n2" in line and "sessions=1" in line and "retained=1" in line


def test_a_node_with_data_off_writes_nothing(start, state_home):
    node = start(flags=["--data", "off"])
    leave_session(node, "logger", "alarms")
    assert not state_home.exists()


@pytest.mark.parametrize(
    ("name", "folder"), [("gw1", "gw1"), ("..", "%2E."), ("../etc", "%2E.%2Fetc"), ("a%2Fb", "a%252Fb")]
)
def test_each_node_name_has_a_directory_of_its_own(name, folder):
    found = settings(run("config", "--name", name, environment={"HOME": "/home/ann", "XDG_STATE_HOME": "relative"}))
    assert found["data"] == (f"/home/ann/.local/state/dunlin/{folder}", "default")


def expect_both_choices(done):
    assert done.returncode == 1 and "--data DIR" in done.stderr and "--data off" in done.stderr, done.stderr


def check():
    return subprocess.run([*CHECK, *NO_PORTS], capture_output=True, text=True, timeout=PATIENCE, env=ENVIRONMENT)


def test_a_directory_that_cannot_be_created_stops_the_node(state_home):
    assert check().returncode == 0 and not state_home.exists()
    state_home.write_text("a file")
    expect_both_choices(run(*NO_PORTS, "--control-socket", "off"))
    expect_both_choices(check())


def test_a_directory_that_another_node_uses_stops_the_node(start):
    start("twin")
    expect_both_choices(run(*NO_PORTS, "--control-socket", "off", "--name", "twin"))


@pytest.mark.full
@pytest.mark.parametrize("count", [2, 3])
def test_a_cluster_of_the_last_release_without_data_directories_upgrades_node_by_node(start, monkeypatch, count):
    with monkeypatch.context() as patch:
        patch.setattr(dunlin, "BINARY", OLD_BINARY)
        nodes = [start(flags=["--drain-time", "0"])]
        nodes += [start(join=nodes[:1], flags=["--drain-time", "0"]) for _ in range(count - 1)]
    queue_on_each(nodes)
    for node in nodes:
        checked = command("check", "--wait", "50", "--node", node.name, folder=node.control)
        assert checked.returncode == 0, checked.stdout
        assert node.terminate() == 0
        node.start()
    wait_for_copies(nodes)
    nodes[0].kill()
    for node in nodes:
        expect_numbers(nodes[1], f"logger-{node.name}", NUMBERS)
