"""A translated bridge forwards the same topics as mosquitto does with the original file."""

import contextlib
import pathlib
from collections.abc import Iterator

import pytest

from support.dunlin import BINARY, until
from support.installation import HOST, Installation, run, succeed

TOPICS: list[str] = [
    "plain/# out 1",
    'up/# out 2 cloud/ ""',
    'down/+ in 2 cloud/ ""',
    '"" out 1 ping devices/7/ping',
    '"" in 1 pong devices/7/pong',
    "doc/# both 1 cloud/ $things/7/",
    "ic/+ out 1 top mus",
    '+/meter out 1 "" site/',
    "ready in",
]
OUTGOING: dict[str, str] = {
    "plain/a": "plain/a",
    "cloud/up": "up",
    "cloud/up/a/b": "up/a/b",
    "ping": "devices/7/ping",
    "cloud/doc/get": "$things/7/doc/get",
    "topic/a": "music/a",
    "plain/meter": "site/plain/meter",
}
INCOMING: dict[str, str] = {"down/a": "cloud/down/a", "devices/7/pong": "pong", "$things/7/doc/set": "cloud/doc/set"}


@pytest.fixture(params=["mosquitto", "dunlin"])
def brokers(request: pytest.FixtureRequest, tmp_path: pathlib.Path) -> Iterator[tuple[Installation, Installation]]:
    with contextlib.ExitStack() as stack:
        remote = Installation(tmp_path, True)
        stack.callback(remote.stop)
        remote.open(remote.passwords("anna"))
        gateway = Installation(tmp_path / "gateway", request.param == "mosquitto")
        stack.callback(gateway.stop)
        yield gateway, remote


def wait_for_retained(broker: Installation, topic: str, payload: str) -> None:
    command = ["mosquitto_sub", "-h", HOST, "-p", broker.ports[0], "-t", topic, "-C", 1, "-W", 1]
    until(lambda: run(*command).stdout.strip() == payload, f"{topic} is {payload}")


def test_topics_and_notifications_match_mosquitto(brokers: tuple[Installation, Installation]) -> None:
    gateway, remote = brokers
    assert remote.publish("ready", "-r")
    gateway.open(
        "connection cloud",
        f"address {HOST}:{remote.ports[0]}",
        "remote_username anna",
        "remote_password anna",
        "notification_topic online",
        *(f"topic {topic}" for topic in TOPICS),
    )
    wait_for_retained(gateway, "ready", "x")
    for source, destination, topics in ((gateway, remote, OUTGOING), (remote, gateway, INCOMING)):
        wait_for_retained(destination, "online", "1")
        with destination.subscribe("#", "-t", "$things/#") as reader:
            assert source.publish("private")
            for topic, expected in topics.items():
                assert source.publish(topic)
                assert "private" not in reader.topics(expected)


def test_a_password_is_written_only_to_a_private_file(tmp_path: pathlib.Path) -> None:
    source, target = tmp_path / "mosquitto.conf", tmp_path / "dunlin.yaml"
    options = f"address {HOST}\ntopic #\nusername anna\npassword hunter2\n"
    source.write_text(f"connection first\n{options}connection second\n{options}start_type lazy\n")
    done = run(BINARY, "config", "--from", source, "--write", target)
    assert done.returncode == 0 and "disabled bridges: 1" in done.stderr
    assert target.read_text().count("hunter2") == 1 and target.stat().st_mode & 0o037 == 0
    assert "hunter2" not in done.stdout + done.stderr + succeed(BINARY, "config", "--config", target)
