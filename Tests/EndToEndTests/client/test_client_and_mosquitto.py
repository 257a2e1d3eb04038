"""The client library against Debian's mosquitto, with the features that both support."""

import random
import subprocess

import pytest

from support.certificates import make_authority
from support.dunlin import BINARY, ENVIRONMENT, PATIENCE, Client, Tool, until
from support.examples import program
from support.full_disk import SmallDisk
from support.mosquitto import Mosquitto
from support.ports import unused_port
from support.tiers import full_only

ADDRESS = "127.0.0.90"


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    directory = tmp_path_factory.mktemp("mosquitto")
    authority = make_authority(directory, [ADDRESS])
    passwords = directory / "passwords"
    subprocess.run(["mosquitto_passwd", "-c", "-b", passwords, "anna", "secret"], check=True)
    ports = {name: unused_port() for name in ("tls", "ws", "wss")}
    certificates = [
        f"certfile {directory}/server.pem",
        f"keyfile {directory}/server.key",
    ]
    settings = [
        f"listener 0 {directory}/socket",
        f"listener {ports['tls']} {ADDRESS}",
        *certificates,
        f"listener {ports['ws']} {ADDRESS}",
        "protocol websockets",
        f"listener {ports['wss']} {ADDRESS}",
        "protocol websockets",
        *certificates,
        f"password_file {passwords}",
    ]
    with Mosquitto(directory, settings=settings) as broker:
        trusted = ["-h", ADDRESS, "--cafile", authority.certificate]
        broker.places = {
            "tcp": ["-h", ADDRESS, "-p", str(broker.mqtt[1])],
            "unix": ["--unix", f"{directory}/socket"],
            "tls": [*trusted, "-p", str(ports["tls"])],
            "ws": ["-h", ADDRESS, "--ws", "-p", str(ports["ws"])],
            "wss": [*trusted, "--ws", "-p", str(ports["wss"])],
        }
        yield broker


def node(*arguments):
    return subprocess.run(
        [BINARY, *arguments], capture_output=True, text=True, timeout=PATIENCE, env=ENVIRONMENT, check=False
    )


@pytest.mark.parametrize("version", [full_only("31"), "311", "5"])
@pytest.mark.parametrize("place", ["tcp", "unix", "tls", "ws", "wss"])
@pytest.mark.matrix(every=4)
def test_published_messages_are_received_through_mosquitto(broker, place, version):
    common = [*broker.places[place], "-V", version, "-t", f"{place}/{version}", "-u", "anna", "-P", "secret"]
    for qos in "012":
        sent = node("pub", *common, "-q", qos, "-m", f"at {qos}", "-r", "-i", "writer")
        assert (sent.returncode, sent.stderr) == (0, "")
        read = node("sub", *common, "-q", qos, "-C", "1", "-F", "%q %p", "-i", "reader")
        assert (read.returncode, read.stdout) == (0, f"{qos} at {qos}\n")


def test_pub_exits_with_the_connack_code_when_mosquitto_refuses_the_password(broker):
    for version, status in (("311", 5), ("5", 135)):
        refused = node("pub", *broker.places["tcp"], "-V", version, "-t", "a", "-m", "x", "-u", "anna", "-P", "wrong")
        assert refused.returncode == status


@pytest.mark.full
@pytest.mark.parametrize("name", ["mosquitto", "Dunlin"])
def test_a_sensor_that_is_killed_repeatedly_loses_nothing(request, broker, tmp_path, seed, name):
    """The sensor is an example program that stores its values on disk."""
    chance = random.Random(seed)
    if name == "Dunlin":
        broker = request.getfixturevalue("cluster").node()
    host = f"{broker.mqtt[0]}:{broker.mqtt[1]}"
    written, received = [], []
    with Client(broker) as reader:
        reader.subscribe("plant/sensor-7", 2)

        def receive():
            while not reader.messages.empty():
                received.append(reader.messages.get().payload.decode())
            return received

        for _ in range(20):
            with Tool(program("Sensor", host), cwd=tmp_path) as sensor:
                written += sensor.lines(chance.randrange(1, 10))
                written += sensor.kill()
        with Tool(program("Sensor", host), cwd=tmp_path) as sensor:
            last = sensor.line()
            until(lambda: last in receive(), "the last value")
    assert set(written) <= set(received)
    # A value may be stored without having been printed. All values arrive once and in order.
    assert received == sorted(set(received))


@pytest.mark.full
def test_a_sensor_loses_nothing_while_its_disk_is_full(broker, tmp_path):
    disk = SmallDisk(tmp_path / "small")
    log = tmp_path / "log"
    try:
        with Client(broker) as reader, log.open("wb") as errors:
            reader.subscribe("plant/sensor-7", 2)
            host = f"{broker.mqtt[0]}:{broker.mqtt[1]}"
            with Tool(program("Sensor", host), cwd=disk.path, stderr=errors) as sensor:
                written = sensor.lines(3)
                disk.fill()
                until(lambda: "sending is paused; retrying" in log.read_text(), "the client says what is wrong")
                disk.free()
                written += sensor.lines(5)
            assert reader.payloads(len(written)) == written
    finally:
        disk.unmount()
