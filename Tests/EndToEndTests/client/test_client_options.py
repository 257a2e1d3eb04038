"""Binary arguments, option files and the packet trace of the client commands."""

import re
import shutil
import subprocess

import pytest

from support import wire
from support.dunlin import BINARY, ENVIRONMENT, PATIENCE, require, unique
from support.message_commands import dunlin, mosquitto, place
from support.mock_server import Peer, address_options, listen, running


def run(*words, **variables):
    environment = {name: value for name, value in ENVIRONMENT.items() if name != "XDG_CONFIG_HOME"}
    return subprocess.run(words, capture_output=True, timeout=PATIENCE, env={**environment, **variables})


@pytest.mark.parametrize("value", [bytes(range(1, 256)), "é€".encode(), b"--", b"---", b"-=\xff", b"--help", b""])
def test_binary_arguments_of_pub_are_sent_byte_for_byte(value):
    words = ["-m", value, "-P", value, "--will-payload", value, "-D", "publish", "correlation-data", value]
    words += ["-u", "u", "--will-topic", "w", "-t", "t"]
    with listen() as server, running("pub", *address_options(server), *words), Peer(server) as peer:
        assert peer.accept(wire.properties()).endswith(wire.binary(value) + wire.text("u") + wire.binary(value))
        assert peer.packet()[0] == wire.SUBSCRIBE
        assert wire.packet(*peer.packet()) == wire.publish("t", value, props=b"\x09" + wire.binary(value))


def test_a_topic_must_be_utf8(one):
    done = run(BINARY, "pub", *place(one), "-t", b"\xb0", "-n")
    assert done.returncode == 1
    assert b"UTF-8" in done.stderr


@pytest.mark.parametrize("line", ["pub -q 1 -m x", "pub -q 2 -n -r", "sub -q 1 -E"])
def test_the_debug_output_of_the_client_commands_matches_mosquittos(one, line):
    require(shutil.which("mosquitto_pub"), "mosquitto-clients is not installed")
    command, *words = line.split()
    words += [*place(one), "-d", "-i", "tracer", "-t", unique("trace")]
    expected, found = (run(*program(command), *words).stdout for program in (mosquitto, dunlin))
    assert b"received CONNACK" in expected
    # Each client chooses its own packet identifiers.
    identifier = re.compile(rb"(?:\bm|Mid: |mid: )(\d+)")
    assert len(set(identifier.findall(found))) == 1
    assert identifier.sub(b"", found) == identifier.sub(b"", expected)


@pytest.mark.parametrize("program", [mosquitto, dunlin])
def test_option_files_supply_defaults(one, tmp_path, program):
    require(shutil.which("mosquitto_pub"), "mosquitto-clients is not installed")
    topic, directory = unique("options"), tmp_path / ".config"
    directory.mkdir()
    (directory / "mosquitto_pub").write_text(f"# comment\n\n-L mqtt://{one.host}/other\r\n-r\n-q  1 \n-m two  words")
    (directory / "mosquitto_sub").write_text("-p 1\n-F %l: %p\n")
    assert run(*program("pub"), "-t", topic, "-r", HOME=tmp_path).returncode == 0
    done = run(*program("sub"), "-L", f"mqtt://{one.host}/{topic}", "-C", "1", XDG_CONFIG_HOME=directory)
    assert done.stdout == b"10: two  words\n"


@pytest.mark.parametrize(
    "content", ["-u\n-P secret", "secret", "--colour red", pytest.param("#" * 300_000, id="large")]
)
def test_the_error_for_an_invalid_option_file_names_the_file_but_not_its_secrets(one, tmp_path, content):
    (tmp_path / "mosquitto_rr").write_text(content)
    done = run(BINARY, "rr", *place(one), "-t", "t", "-e", "t", "-n", XDG_CONFIG_HOME=tmp_path)
    assert done.returncode == 1
    assert bytes(tmp_path / "mosquitto_rr") in done.stderr
    assert b"secret" not in done.stderr


@pytest.mark.parametrize("version", ["311", "5"])
def test_a_packet_of_almost_four_mebibytes_is_sent_and_received(one, tmp_path, version):
    file = tmp_path / "payload"
    size = file.write_bytes(b"x" * (4 * 1024 * 1024 - 200))
    words = [*place(one), "-V", version, "-t", unique("large"), "-q", "1"]
    assert run(BINARY, "pub", *words, "-r", "-f", file).returncode == 0
    assert int(run(BINARY, "sub", *words, "-C", "1", "-F", "%l").stdout) == size
