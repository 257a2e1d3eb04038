"""`node forget`, and what `node check` reports while a host is down."""

import json
import signal
from pathlib import Path

import pytest

from support.absent_members import findings, forget, kill, start
from support.api import do, token_of
from support.cluster import Cluster
from support.console import FREE, ask
from support.documentation import names, section
from support.dunlin import until
from support.members import by_name, wait_for_state
from support.node_check import check, tally
from support.node_status import status
from support.openapi import validate_response
from support.replicas import keep_session


def test_a_forgotten_dead_member_is_removed_from_all_nodes_and_can_rejoin(cluster: Cluster) -> None:
    first, second, third = start(cluster, 3)
    kill(third, first, second)
    done = forget(second, third.name, "--json")
    assert (done.returncode, done.stderr) == (0, "")
    survivors = sorted([first.name, second.name])
    assert json.loads(done.stdout) == {"node": second.name, "member": third.name, "confirmed": survivors, "nodes": []}
    for node in (first, second):
        assert sorted(by_name(node)) == survivors
        assert f'peer="{third.name}"' not in ask(node, "/metrics")[1]
    until(lambda: not findings(first), "the survivors replicate to each other")
    assert check(first)["members"] == tally(2)
    third.start_anywhere()
    for node in (first, second):
        wait_for_state(node, third.name, "alive")


@pytest.mark.full
def test_forget_refuses_a_live_member_the_node_itself_and_an_unknown_name(cluster: Cluster) -> None:
    first, second = start(cluster, 2)
    for name, error in [
        (second.name, "still a live member"),
        (first.name, "cannot forget itself"),
        ("nobody", "no responding node knows"),
        ("x" * 70_000, "no responding node knows"),
    ]:
        done = forget(first, name)
        assert (done.returncode, done.stdout) == (1, "")
        assert error in done.stderr
    assert check(first)["members"] == tally(2)


@pytest.mark.full
def test_a_forgotten_member_stays_forgotten_after_a_restart(cluster: Cluster, tmp_path: Path) -> None:
    first, second = start(cluster, 2, replicas=0, data=tmp_path)
    kill(second, first)
    assert first.terminate() == 0
    first.start_anywhere()
    assert forget(first, second.name).returncode == 0
    first.kill()
    first.start_anywhere()
    assert "no responding node knows" in forget(first, second.name).stderr


@pytest.mark.full
def test_forget_reports_a_node_that_it_cannot_contact(cluster: Cluster) -> None:
    unlinked = cluster.node(ports={"link": "off"})
    first, second = (cluster.node(join=[unlinked], ports=FREE) for _ in range(2))
    wait_for_state(first, second.name, "alive")
    kill(second, first)
    done = forget(first, second.name, "--json")
    assert done.returncode == 1
    assert f"{unlinked.name} has no link" in done.stderr
    answer = json.loads(done.stdout)
    assert answer["nodes"] == [{"name": unlinked.name, "answer": "unlinked"}]
    assert second.name not in by_name(first)
    assert names(section("reference/admin-commands.md", "Forget"), "field") == set(answer) - {"node"}


def test_forgetting_a_member_through_the_api_requires_a_login(cluster: Cluster) -> None:
    first, second = start(cluster, 2)
    path = f"members?name={second.name}"
    headers = {"Authorization": f"Bearer {token_of(first)}"}
    assert do(first, "DELETE", path, headers)[0] == 409
    kill(second, first)
    assert do(first, "DELETE", path)[0] == 401
    assert do(first, "DELETE", "members", headers)[0] == 400
    code, answer = do(first, "DELETE", path, headers)
    assert (code, answer["confirmed"]) == (200, [first.name])
    validate_response("DELETE", "/members", code, answer)


@pytest.mark.full
def test_check_reports_a_missing_replica_until_the_forgotten_partner_resumes(cluster: Cluster) -> None:
    first, second = start(cluster, 2)
    keep_session(second)
    until(lambda: status(first)["replicas"]["copies"][0]["sessions"] == 1, "the session is replicated")
    second.pause()
    wait_for_state(first, second.name, "dead")
    until(lambda: findings(first) == {("backup", first.name), ("dead", second.name)}, "the survivor has no replica")
    assert check(first, status=1)["members"] == tally(1, 2)
    assert forget(first, second.name).returncode == 0
    second.process.send_signal(signal.SIGCONT)
    wait_for_state(first, second.name, "alive")
    until(lambda: not findings(first), "the pair is in sync again")


def test_check_reports_fewer_replicas_than_configured(cluster: Cluster) -> None:
    first, second, third = start(cluster, 3, replicas=2)
    kill(third, first, second)
    expected = {("replicas", first.name), ("replicas", second.name), ("dead", third.name)}
    until(lambda: findings(first) == expected, "each survivor lacks one replica")
