"""Headquarters enrols stations, lists them, and notices when they are silent."""

import base64
import json
import subprocess

import pytest
import yaml

from support import dunlin
from support.bridges import wait_for_bridge
from support.console import FREE, metrics
from support.control_socket import query
from support.directory_support import add_user, admin, change, log_in, secured_node, set_role
from support.dunlin import BINARY, ENVIRONMENT, PATIENCE, Client, until
from support.members import command
from support.node_status import wait_for_links
from support.ports import unused_port
from support.scripted_remote import STANDALONE, send
from support.stations import health, stations, wait_for_states
from support.wallclock import WallClock


def run(*words, typed="", status=0):
    line = [BINARY, *map(str, words)]
    done = subprocess.run(line, input=typed, capture_output=True, text=True, timeout=PATIENCE, env=ENVIRONMENT)
    assert done.returncode == status, done.stderr
    return done.stderr if status else done.stdout


def start(cluster, directory, name, flags=(), **options):
    """Starts a node with the files of `init`."""
    flags = ["--config", str(directory / "dunlin.yaml"), "--data", str(directory.with_name(name + "-data")), *flags]
    return cluster.node(name, flags=flags, **options)


class Headquarters:
    """A pair from `init`, with a clock that the test can advance."""

    def __init__(self, cluster, folder):
        self.directory, self.clock, port = folder / "hq", WallClock(folder, "hq"), unused_port()
        self.control = folder / "control"
        run("init", "--directory", self.directory, "--name", "hq1", "--dns-name", "127.0.0.2")
        options = {
            "ports": FREE | {"mqtts": port},
            "environment": self.clock.environment,
        }
        options["flags"] = ["--replicas", "1", "--console-anonymous", "loopback"]
        first = start(cluster, self.directory, "hq1", **options)
        self.nodes = [first, start(cluster, self.directory, "hq2", join=[first], **options)]
        self.addresses = [f"--address={node.address}:{port}" for node in self.nodes]
        wait_for_links(*self.nodes)

    def invite(self, name, *flags, status=0):
        words = ["invite", "--directory", self.directory, "--station", name, *self.addresses, *flags]
        done = command(*words, folder=self.control)
        assert done.returncode == status, done.stderr
        return done.stderr if status else done.stdout

    def alert(self, node):
        found = [item["message"] for item in query(node, "alerts")["items"] if item["kind"] == "stations_unwell"]
        return found[0] if found else None


@pytest.fixture
def hq(cluster, tmp_path):
    return Headquarters(cluster, tmp_path)


def enrol(directory, invitation, *flags, status=0):
    words = ["init", "--directory", directory, "--uplink-invitation", "-", "--no-users", *flags]
    return run(*words, typed=invitation, status=status)


def gateway(cluster, directory, name, **options):
    return start(cluster, directory, name, ports={"mqtts": "off"}, flags=["--replicas", "1"], **options)


def test_a_station_from_its_enrolment_to_its_revocation(cluster, hq, tmp_path):
    first, second = hq.nodes
    invitation = hq.invite("ps07")
    content = base64.b64decode("".join(line for line in invitation.splitlines() if " " not in line))
    assert set(json.loads(content)) == {"name", "password", "addresses", "caCertificate"} and b"PRIVATE" not in content
    wait_for_states(hq.nodes, ps07="unseen")
    assert "accepts the login" in enrol(tmp_path / "ps07", invitation, "--uplink-batch-time", "1")
    assert yaml.safe_load((tmp_path / "ps07/dunlin.yaml").read_text())["uplink-batch-time"] == 1
    pair = [gateway(cluster, tmp_path / "ps07", "gw1")]
    pair.append(gateway(cluster, tmp_path / "ps07", "gw2", join=pair))
    wait_for_links(*pair)
    wait_for_states(hq.nodes, ps07="ok")
    assert stations(first)["ps07"]["release"] == run("--version").strip()
    assert stations(first)["ps07"]["queued_messages"] == 0
    assert metrics(second)['dunlin_station_state{station="ps07",state="ok"}'] == 1
    assert "add --force" in hq.invite("ps07", status=1)

    set_role(first, "office", read=["#"], write=["#"])
    add_user(first, "office", roles=["office"])
    with log_in(second, "office") as office, Client(pair[0]) as valve:
        office.subscribe("+/plant/#", 1)
        valve.subscribe("commands/#", 1)
        send(pair[0], "plant/flow", b"310")
        assert office.receive() == ("ps07/plant/flow", b"310")
        office.publish("ps07/commands/valve", b"open")
        assert valve.receive().payload == b"open"

    active = wait_for_bridge(pair[0], "uplink", state="connected", compressed=True)["node"]
    failed, survivor = sorted(pair, key=lambda node: node.name != active)
    failed.kill()
    wait_for_states(hq.nodes, ps07="critical")
    assert failed.name in admin(second, "stations").stdout and "critical problem: ps07" in hq.alert(second)
    survivor.kill()
    wait_for_states(hq.nodes, ps07="offline")
    hq.clock.set(11 * 60)
    wait_for_states(hq.nodes, ps07="silent")

    replacement = hq.invite("ps07")
    assert "wrong user name or password" in enrol(tmp_path / "new", invitation, status=1)
    assert not (tmp_path / "new").exists()
    enrol(tmp_path / "new", replacement)
    new = gateway(cluster, tmp_path / "new", "gw3")
    until(lambda: stations(second)["ps07"].get("node") and stations(second)["ps07"].get("release"), "it reports")
    change(first, "stations", "remove", "ps07")
    wait_for_states(hq.nodes)
    wait_for_bridge(new, "uplink", state="connecting")
    assert "ps07" not in admin(second, "retained", "list", "#").stdout


def test_an_invitation_allows_only_the_stations_own_topics_and_mistakes_change_nothing(hq, tmp_path):
    node = hq.nodes[0]
    content = base64.b64decode("".join(line for line in hq.invite("ps01").splitlines() if " " not in line))
    with log_in(node, "ps01", json.loads(content)["password"], client_id="ps01") as station:
        assert [station.publish(topic) for topic in ("ps01/a", "ps02/health")] == [0, 0x87]
    add_user(node, "alice")
    assert "not enrolled" in hq.invite("alice", status=1)
    for name in ("a/b", "#", "$SYS", "x" * 65):
        assert "must consist of" in hq.invite(name, status=64)
    assert "no private key" in hq.invite("ps02", "--ca", hq.directory / "ca.key", status=1)
    assert "init --uplink-invitation" in run(
        "join", "--directory", tmp_path / "x", "-", typed=hq.invite("ps01"), status=1
    )
    set_role(node, "station", write=["#"])
    assert "%u/" in hq.invite("ps02", status=1)
    assert list(stations(node)) == ["ps01"]


def test_an_uplink_that_was_configured_by_hand_is_never_well_while_it_is_away(cluster, tmp_path):
    node = secured_node(cluster, tmp_path)
    set_role(node, "sites", write=["site7/#"])
    add_user(node, "gateway-7", password="secret", roles=["sites"])
    (tmp_path / "password").write_text("secret")
    flags = ["--uplink-to", f"mqtt://{node.host}", "--uplink-client-id", "g7", "--uplink-user", "gateway-7"]
    flags += ["--uplink-password-file", str(tmp_path / "password"), "--uplink-state-topic", "site7/online"]
    station = cluster.node(flags=[*flags, "--uplink-health-topic", "site7/health"], ports=STANDALONE)
    change(node, "stations", "add", "gateway-7", "--health-topic", "site7/health")
    wait_for_states([node], **{"gateway-7": "ok"})
    station.kill()
    wait_for_states([node], **{"gateway-7": "offline"})
    change(node, "stations", "remove", "gateway-7")
    assert "station" not in admin(node, "role", "list").stdout


@pytest.mark.full
def test_stations_and_headquarters_of_the_last_release_work_with_this_one(cluster, tmp_path, monkeypatch):
    def station(name, node):
        add_user(new, name, password="secret", roles=["sites"])
        change(new, "stations", "add", name)
        flags = ["--uplink-to", f"mqtt://{node.host}", "--uplink-client-id", name, "--uplink-user", name]
        flags += ["--uplink-password-file", str(tmp_path / "password"), "--uplink-health-topic", f"{name}/health"]
        return cluster.node(name, flags=[*flags, "--uplink-out", "plant/#"], ports=STANDALONE)

    (tmp_path / "password").write_text("secret")
    new = secured_node(cluster, tmp_path)
    set_role(new, "sites", write=["plant/#"])
    with monkeypatch.context() as patch:
        patch.setattr(dunlin, "BINARY", dunlin.OLD_BINARY)
        old = secured_node(cluster, tmp_path, join=[new])
        wait_for_links(old, new)
        earlier = station("ps01", new)
    current = station("ps02", old)
    wait_for_states([new], ps01="ok", ps02="ok")
    assert [item["node"] for item in stations(new).values()] == [new.name, old.name]
    send(current, "plant/flow", b"310")
    wait_for_bridge(current, "uplink", sent=1, queued_messages=0, rejected=0)
    for node in (earlier, current):
        node.kill()
    wait_for_states([new], ps01="offline", ps02="offline")


def test_a_stations_figures_are_shown_and_its_text_cannot_control_the_terminal(cluster, tmp_path):
    node = secured_node(cluster, tmp_path, flags=["--console-anonymous", "loopback"], ports=FREE)
    set_role(node, "station", write=["%u/#"])
    add_user(node, "ps01", roles=["station"])
    with log_in(node, "ps01") as station:
        station.publish("ps01/health", health("warning", "\x1b[2J\nps02  ok"), retain=True)
        text = admin(node, "stations").stdout
        assert " 7 " in text and "131.0 MB" in text
        served = metrics(node)
        assert served['dunlin_station_queued_messages{station="ps01"}'] == 7
        assert served['dunlin_station_monthly_bytes{station="ps01"}'] == 131_000_000
        assert "warning" in text and "\x1b" not in text and len(text.splitlines()) == 2


@pytest.mark.full
def test_the_alert_outlasts_the_session_and_a_restart_and_failover_of_headquarters(cluster, hq, tmp_path):
    first, second = hq.nodes
    for name in ("ps01", "ps02"):
        enrol(tmp_path / name, hq.invite(name))
    silent, _ = (gateway(cluster, tmp_path / name, name) for name in ("ps01", "ps02"))
    wait_for_states(hq.nodes, ps01="ok", ps02="ok")
    silent.kill()
    wait_for_states(hq.nodes, ps01="offline", ps02="ok")
    assert admin(first, "session", "delete", "ps01", "--yes").returncode == 0
    hq.clock.set(11 * 60)
    expected = "Stations that have been silent for over ten minutes: ps01."
    for node in hq.nodes:
        node.wait_for_log("alert began: Stations that have been silent", seconds=200)
        assert hq.alert(node) == expected
    done = admin(first, "check", "--wait", "20")
    assert done.returncode == 0 and expected in done.stdout
    for node in hq.nodes:
        assert node.terminate() == 0
    for node in hq.nodes:
        node.start()
        assert hq.alert(node) == expected
    wait_for_links(*hq.nodes)
    first.kill()
    assert hq.alert(second) == expected


@pytest.mark.full
def test_an_outage_of_headquarters_with_2000_stations_raises_no_alert(cluster, tmp_path):
    clock, names = WallClock(tmp_path, "hq"), [f"ps{number:04}" for number in range(2000)]
    node = secured_node(cluster, tmp_path, environment=clock.environment)
    set_role(node, "station", write=["%u/#"])
    (tmp_path / "names").write_text("\n".join(names))
    logins = admin(node, "user", "add", "--names", str(tmp_path / "names"), "--generate", "--role", "station").stdout
    for line in logins.splitlines():
        name, password = line.split(":")
        with log_in(node, name, password, client_id=name, persistent=True) as station:
            station.publish(f"{name}/health", health("ok"), retain=True)
    assert node.terminate() == 0
    clock.set(3 * 3600)
    node.start()
    assert list(stations(node)) == names
    assert [item for item in query(node, "alerts")["items"] if item["kind"] == "stations_unwell"] == []
