"""Compares `node pub`, `node sub` and `node rr` with mosquitto's commands, using the same arguments and broker."""

import json
import select
import shlex
import shutil
import signal
import socket
import subprocess
import threading
import time

import pytest
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties

from support import wire
from support.barrier import wait_until_quiet
from support.certificates import make_authority
from support.command_line import run
from support.dunlin import BINARY, ENVIRONMENT, PATIENCE, Client, require, scaled, unique, until
from support.message_commands import dunlin, knows, mosquitto, place, reading

# {t} is a topic that is unique to each run. The messages of `RETAINED` are retained below it, "live" is published
# repeatedly on {t}/live, and requests to {t}/ask get a response.
PUBLISHED = r"""
pub -t {t}/p -m hello
pub -t {t}/p -m hello -q 1
pub -t {t}/p -m hello -q 2
pub -t {t}/p --message hello --qos 1
pub --topic {t}/p -m ''
pub -t {t}/p -n
pub -t {t}/p --null-message -q 1
pub -t {t}/p -m hello -r
pub -t {t}/p --retain -m hello -q 2
pub -t {t}/p -m -5
pub -t {t}/p -m -t
pub -t {t}/p -m 'two words é'
pub -t {t}/p -m x -V 5
pub -t {t}/p -m x -V mqttv5 -q 1
pub -t {t}/p -m x -V 311
pub -t {t}/p -m x -V mqttv31
pub -t {t}/p -m x -V 31 -i {i}
pub -t {t}/p -m x -i {i}
pub -t {t}/p -m x --id {i} -c
pub -t {t}/p -m x -I {i}
pub -t {t}/p -m x -k 10
pub -t {t}/p -m x --keepalive 10 --quiet
pub -t {t}/p -m x -M 5 -q 1 --nodelay
pub -t {t}/p -m x --repeat 3
pub -t {t}/p -m x --repeat 3 -q 1 --repeat-delay 0.01
pub -t {t}/p -m x -x 10 -i {i}
pub -t {t}/p -m x -D publish content-type json
pub -t {t}/p -m x -D publish user-property a b -D publish user-property -a -b -q 1
pub -t {t}/p -m x -D PUBLISH response-topic r -D publish correlation-data c
pub -t {t}/p -m x -D publish payload-format-indicator 1 --property publish message-expiry-interval 10000
pub -t {t}/p -m x -D connect user-property a b -V 5
pub -t {t}/p -m x --will-topic {t}/will --will-payload gone --will-qos 1
pub -t {t}/p -m x --will-topic {t}/will --will-retain
pub -t {t}/p -m x -u anna -P secret
pub -t {t}/p -m x --username anna --pw secret
pub -t {t}/p -m x -A 127.0.0.1
pub -t {t}/p -s < whole input\nof two lines\n
pub -t {t}/p --stdin-file -q 1 < x
pub -t {t}/p -f {file}
pub -t {t}/p --file {file} -q 2 -r
pub -t {t}/p -l < one\ntwo\n\nthree
pub -t {t}/p --stdin-line -q 1 < one\ntwo\n
pub -t {t}/p -l -q 2 < one\ntwo\n
pub -t {t}/p -l -r < one\n
pub -L mqtt://{host}/{t}/p -m x
pub -L mqtt://anna:secret@{host}/{t}/p -m x -q 1
"""
PRINTED = r"""
sub -t {t}/a -C 1
sub -t {t}/a -C 1 -v
sub -t {t}/+ -C 3 -v
sub -t {t}/+ -T {t}/b -C 2 --verbose
sub -t {t}/a -t {t}/b -C 2
sub --topic {t}/a -C 1 -N
sub -t {t}/a -C 1 -N -v
sub -t {t}/a -C 1 -q 1 -F %q%r
sub -t {t}/a -C 1 -q 2 -F '%t %p %l'
sub -t {t}/a -C 1 -F '%10.3t|%-5l|%05l|%x|%X'
sub -t {t}/a -C 1 -F '%%\t\\\a@@' -N
sub -t {t}/a -C 1 -V 5 -F '%C|%P|%R|%D|%F|%6C|%S|'
sub -t {t}/json -C 1 -F %j
sub -t {t}/json -C 1 -F %J -V 5
sub -t {t}/json -C 1 -F %j --pretty -q 1
sub -t {t}/live -C 2
sub -t {t}/live -C 1 -q 1 -c -i {i}
sub -t {t}/live -t {t}/a -R -C 1
sub -t {t}/live -t {t}/a -C 1 -V 5 -R
sub -t {t}/live -t {t}/a --retained-only -F %p
sub -t {t}/live -C 1 -V 5 --retain-as-published -F %r
sub -t {t}/live -t {t}/a -T {t}/a -C 1 -V 5
sub -t {t}/a -C 1 -V 5 -q 1 --keepalive 5
sub -t {t}/a -E
sub -t {t}/a -E -i {i} -c -q 1
sub -t {t}/none -W 1
sub -t {t}/a -C 5 -W 5
sub -L mqtt://{host}/{t}/a -C 1
sub -t {t}/a -C 1 -V 31 -i {i}
sub -t {t}/a -U {t}/b -C 1
rr -t {t}/ask -e {t}/answer -m question
rr -t {t}/ask -e {t}/answer -m question -q 1 -v
rr -t {t}/ask -e {t}/answer -m question -q 2 -F '%t %p %D' -D publish correlation-data 17
rr -t {t}/ask -e {t}/answer -n
rr -t {t}/ask -e {t}/answer -m question -N
rr -t {t}/ask -e {t}/answer -m question -V 5 -F '%t %q' -q 2
rr -t {t}/nobody -e {t}/answer -m question -W 1
"""
REFUSED = r"""
pub -t {t}/p
pub -m x
pub -t {t}/+ -m x
pub -t {t}/# -m x
pub -t {t}/p -m x -q 3
pub -t {t}/p -m x -n
pub -t {t}/p -m x --colour
pub -t {t}/p -m x -V 4
pub -t {t}/p -m x -c
pub -t {t}/p -f /nowhere
pub -t {t}/p -m x -D publish colour red
pub -t {t}/p -m x --will-payload x
pub -t {t}/p -m
sub -C 1
sub -t {t}/#/a -C 1
sub -t {t}/a -C 0
sub -t {t}/a -F %y
sub -t {t}/a -F %
sub -t {t}/a -p 1
rr -t {t}/ask -m x
rr -e {t}/answer -m x
"""
RETAINED = {"a": b"first", "b": b"second", "json": b'{"a": 1.5, "b": ["\\"c"]}'}


def lines(text):
    return [line for line in text.splitlines() if line]


def test_at_least_a_hundred_command_lines_are_compared_with_mosquittos_clients():
    assert len(lines(PUBLISHED + PRINTED + REFUSED)) >= 100


@pytest.fixture(scope="module")
def file(tmp_path_factory):
    path = tmp_path_factory.mktemp("input") / "file"
    path.write_bytes(b"of a\0file\n")
    return path


class Surroundings:
    """Prepares the broker for a command, and records the messages that the command publishes."""

    def __init__(self, node, file):
        self.topic = unique("commands")
        self._node, self._host, self._file = node, node.host, file
        self._client = Client(node)
        for name, payload in RETAINED.items():
            self._client.publish(f"{self.topic}/{name}", payload, qos=2, retain=True, properties=self._properties())
        self._client.subscribe(f"{self.topic}/p", 2)
        self._client.subscribe(f"{self.topic}/ask", 2)
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._talk, daemon=True)
        self._published = []
        self._thread.start()

    def __enter__(self):
        return self

    def __exit__(self, *_exception):
        self._ended.set()
        self._thread.join()
        self._client.close()

    @staticmethod
    def _properties():
        properties = Properties(PacketTypes.PUBLISH)
        properties.ContentType = "text"
        properties.UserProperty = [("a", "b"), ("c", "d")]
        return properties

    def _talk(self):
        while not self._ended.wait(0.02):
            self._client.publish(f"{self.topic}/live", "live", qos=1)
            while not self._client.messages.empty():
                self._take(self._client.messages.get())

    def _take(self, message):
        if not message.topic.endswith("/ask"):
            properties = message.properties.json() if message.properties else {}
            if "MessageExpiryInterval" in properties:
                # The broker subtracts the time that the message has waited.
                properties["MessageExpiryInterval"] = round(properties["MessageExpiryInterval"], -3)
            self._published.append((message.payload, message.qos, message.retain, properties))
            return
        properties = Properties(PacketTypes.PUBLISH)
        if hasattr(message.properties, "CorrelationData"):
            properties.CorrelationData = message.properties.CorrelationData
        topic = getattr(message.properties, "ResponseTopic", f"{self.topic}/answer")
        self._client.publish(topic, b"to " + message.payload, qos=2, properties=properties)

    def run(self, program, line):
        """Returns the command's exit status, its output and the messages that it published."""
        line, _, typed = line.partition(" < ")
        values = {"t": self.topic, "i": unique("id"), "host": self._host, "file": self._file}
        command, *words = (word.format(**values) for word in shlex.split(line))
        if "-L" not in words and "-p" not in words:
            host, port = self._host.split(":")
            words = ["-h", host, "-p", port, *words]
        done = subprocess.run(
            [*program(command), *words],
            input=typed.encode().decode("unicode_escape").encode(),
            capture_output=True,
            timeout=PATIENCE + 5,
            env=ENVIRONMENT,
        )
        # Nothing orders the messages of two connections, and the command does not wait for its QoS 0 messages.
        wait_until_quiet(self._node)
        self._client.publish(f"{self.topic}/p", "end", qos=2)
        until(lambda: self._published and self._published[-1][0] == b"end", "all has come")
        output = done.stdout.decode().replace(self.topic, "topic")
        if output.startswith("{"):
            output = {**json.loads(output), "tst": None, "mid": None}
        return done.returncode, output, self._published[:-1], done.stderr.decode()


@pytest.mark.parametrize(
    "line, output",
    [
        # mosquitto_rr 2.0.11 sends nothing.
        ("rr -t {t}/ask -e {t}/answer -s < x", "to x\n"),
        ("rr -t {t}/ask -e {t}/answer -f {file}", "to of a\0file\n\n"),
        # mosquitto_sub 2.0.11 does not exit.
        ("sub -t {t}/a -C 1 --remove-retained", "first\n"),
        # It does not know this flag.
        ("sub -t {t}/a -t {t}/live -C 1 -V 5 --retain-handling never", "live\n"),
        ("sub -t {t}/a -t {t}/live -C 1 -V 5 --retain-handling new", "first\n"),
    ],
)
def test_client_commands_succeed_in_cases_that_mosquittos_clients_do_not_handle(one, file, line, output):
    with Surroundings(one, file) as surroundings:
        found = surroundings.run(dunlin, line)
        assert found[:2] == (0, output), found[3]
        if "--remove-retained" in line:
            assert surroundings.run(dunlin, "sub -t {t}/a -W 1")[:2] == (27, "")


def both(node, file, line):
    require(shutil.which("mosquitto_rr"), "no mosquitto-clients on this machine")
    found = []
    for program in (mosquitto, dunlin):
        with Surroundings(node, file) as surroundings:
            found.append(surroundings.run(program, line))
    return found


@pytest.mark.parametrize("line", lines(PUBLISHED))
@pytest.mark.matrix(every=6)
def test_commands_publish_the_same_messages_as_mosquittos(one, file, line):
    model, own = both(one, file, line)
    assert own[:3] == model[:3], own[3]
    assert own[2], "something was published"


@pytest.mark.parametrize("line", lines(PRINTED))
@pytest.mark.matrix(every=6)
def test_commands_print_the_same_output_as_mosquittos(one, file, line):
    model, own = both(one, file, line)
    assert own[:3] == model[:3], own[3]


@pytest.mark.parametrize("line", lines(REFUSED))
@pytest.mark.matrix(every=4)
def test_invalid_arguments_exit_with_mosquittos_status_and_an_explanation(one, file, line):
    model, own = both(one, file, line)
    # mosquitto prints its manual to standard output.
    assert own[0] == model[0] == 1
    assert own[1] == ""
    assert own[3].startswith("Error: ")
    assert not own[2]


def test_a_refused_connection_exits_with_mosquittos_status(cluster, tmp_path):
    passwords = tmp_path / "passwords"
    subprocess.run([BINARY, "passwd", passwords, "anna"], input=b"secret\n", check=True, env=ENVIRONMENT)
    node = cluster.node(flags=["--password-file", str(passwords)])
    host, port = node.host.split(":")
    for version in ("311", "5"):
        words = ["-h", host, "-p", port, "-V", version, "-t", "a", "-m", "x", "-u", "anna", "-P", "wrong"]
        statuses = [
            subprocess.run([*program("pub"), *words], capture_output=True, timeout=PATIENCE, env=ENVIRONMENT).returncode
            for program in (mosquitto, dunlin)
        ]
        assert statuses[0] == statuses[1] != 0


def test_pub_verifies_server_certificates_like_mosquitto_pub(cluster, tmp_path):
    authority = make_authority(tmp_path, ["127.0.0.1"])
    node = cluster.node(flags=[*authority.flags, "--mqtts-port", "0"])
    port = node.ready["mqtts"].rsplit(":", 1)[1]

    def publish(*flags):
        words = ["-p", port, "-t", "a", "-m", "x", "-q", "1", *flags]
        return [
            subprocess.run([*program("pub"), *words], capture_output=True, timeout=PATIENCE, env=ENVIRONMENT).returncode
            for program in (mosquitto, dunlin)
        ]

    trusted = ["--cafile", authority.certificate]
    assert publish("-h", "127.0.0.1", *trusted) == [0, 0]
    # The certificate is for the address only.
    assert publish("-h", "localhost", *trusted, "--insecure") == [0, 0]
    assert 0 not in publish("-h", "localhost", *trusted)
    assert 0 not in publish("-h", "127.0.0.1", "--tls-use-os-certs")


@pytest.mark.parametrize("qos", "012")
def test_every_line_of_a_long_input_to_pub_reaches_the_subscriber_in_order(one, qos):
    """mosquitto_pub 2.0.11 exits after a third of them at QoS 1, with status 0."""
    count = scaled(2_000, 100_000)
    lines = "".join(f"{number}\n" for number in range(count))
    words = [*place(one), "-t", unique("lines"), "-q", qos]
    with reading(*words, "-C", str(count + 1)) as reader:
        sent = subprocess.run([BINARY, "pub", *words, "-l"], input=lines.encode(), timeout=PATIENCE, env=ENVIRONMENT)
        assert sent.returncode == 0
        assert reader.stdout.read() == lines
        assert reader.wait(PATIENCE) == 0


@pytest.mark.parametrize("flags", ["-q 1", "-q 2", "-q 1 -V 5", "-q 0 -V 5"])
def test_pub_fails_if_the_message_exceeds_the_limit_of_the_server(one, tmp_path, flags):
    (path := tmp_path / "image").write_bytes(bytes(5_000_000))
    done = run("pub", *place(one), "-t", unique("large"), "-f", path, *flags.split())
    assert done.returncode == 1 and ("too large" in done.stderr or "maximum" in done.stderr)


@pytest.mark.parametrize("command", ["pub -t t -f", "import", "retained import"])
def test_a_file_above_the_limit_is_refused_without_reading_it(tmp_path, command):
    with open(path := tmp_path / "huge", "wb") as huge:
        huge.truncate(3 << 30)
    words = ["sh", "-c", 'ulimit -d 250000; exec "$@"', "sh", BINARY, *command.split(), path]
    done = subprocess.run(words, capture_output=True, text=True, timeout=PATIENCE, env=ENVIRONMENT)
    assert done.returncode > 0 and "the file is larger than" in done.stderr


@pytest.mark.parametrize("flag", ["-s", "-l"])
def test_pub_fails_if_it_cannot_read_its_input(one, tmp_path, flag):
    words = ["sh", "-c", 'exec "$@" <"$0"', tmp_path, BINARY, "pub", *place(one), "-t", unique("input"), flag]
    done = subprocess.run(words, capture_output=True, text=True, timeout=PATIENCE, env=ENVIRONMENT)
    assert done.returncode > 0 and "cannot read standard input" in done.stderr


def test_a_subscriber_continues_on_another_node_until_it_is_interrupted(cluster):
    first = cluster.node(flags=["--sys-interval", "1"])
    second = cluster.node(join=[first])
    # The client learns of the other node at the next interval.
    until(lambda: knows(first, second), "the first node tells of the second one")
    with reading(*place(first), "-V", "5", "-t", "numbers") as reader:
        # The list of servers may follow the first message, but precedes this one.
        command = [BINARY, "pub", *place(first), "-t", "numbers", "-m", "later", "-q", "1"]
        subprocess.run(command, check=True, timeout=PATIENCE, env=ENVIRONMENT)
        assert reader.stdout.readline() == "later\n"
        first.kill()
        assert reader.stdout.readline() == "ready\n"
        reader.send_signal(signal.SIGINT)
        assert reader.wait(PATIENCE) == 0


@pytest.mark.parametrize("closes", [True, False])
def test_a_publisher_does_not_close_while_the_server_may_still_write(closes):
    """A server whose write fails drops what it has not read yet, as mosquitto does."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.settimeout(PATIENCE)
        port = str(server.getsockname()[1])
        command = [BINARY, "pub", "-h", "127.0.0.1", "-p", port, "-t", "a", "-m", "last words"]
        with subprocess.Popen(command, env=ENVIRONMENT) as publisher, server.accept()[0] as peer:
            peer.settimeout(PATIENCE)
            assert peer.recv(1024)[0] == wire.CONNECT
            began = time.monotonic()
            peer.sendall(wire.packet(wire.CONNACK, b"\0\0"))
            received = b""
            while not received.endswith(b"last words" + wire.packet(wire.DISCONNECT)):
                part = peer.recv(1024)
                assert part, received
                received += part
            select.select([peer], [], [], 0.2)
            assert time.monotonic() - began >= 0.2, "it has closed at once"
            if closes:
                peer.close()
            assert publisher.wait(PATIENCE) == 0
