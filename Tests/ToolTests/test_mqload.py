"""The transports and measurement options of mqload."""

import shutil
import socket
import subprocess
import time
from argparse import Namespace
from contextlib import ExitStack

import pytest

from cells import Cell
from cluster import packet, text
from compare import make_mqload, measure, start_mosquitto

MOSQUITTO = shutil.which("mosquitto", path="/usr/sbin:/usr/local/sbin:/usr/bin")


def load(arguments):
    options = Namespace(mosquitto=MOSQUITTO, pin_broker=[], pin_load=[], failures=[])
    figures = measure(options, start_mosquitto, Cell("", "", f"{arguments} --settle 0 --timeout 60"))
    assert options.failures == []
    return figures


# A WebSocket frame has three length encodings. The last size also needs several records and reads.
# There are few large messages, as mosquitto 2.0 takes over a second for each over WebSocket.
@pytest.mark.parametrize("size, count", [(64, 100), (1024, 20), (70_000, 2)])
@pytest.mark.parametrize("transport", ["--tls", "--ws"])
def test_mqload_delivers_all_messages_over_each_transport(transport, size, count):
    assert load(f"pair -p 2 -n {count} -q 1 -s {size} {transport}")["delivered"] == count


def test_clients_resume_their_tls_sessions():
    figures = load("storm -c 20 --tls --resume --hold 0")
    assert (figures["connected"], figures["resumed_percent"]) == (20, 100)
    assert figures["first_connect_cpu_us"] > 0


def test_sessions_that_a_broker_does_not_resume_are_not_counted(tmp_path, monkeypatch):
    settings = tmp_path / "openssl.cnf"
    settings.write_text("openssl_conf=a\n[a]\nssl_conf=b\n[b]\nsystem_default=c\n[c]\nNumTickets=0\n")
    monkeypatch.setenv("OPENSSL_CONF", str(settings))
    figures = load("storm -c 20 --tls --resume --hold 0")
    assert (figures["connected"], figures["resumed_percent"]) == (20, 0)


def test_mqload_reports_memory_per_connection_after_traffic():
    assert load("pair -p 20 -n 100 --tls --hold 0")["rss_bytes_per_connection"] > 0


def test_mqload_refuses_session_resumption_without_tls():
    with pytest.raises(SystemExit, match="--resume is for storm with --tls"):
        load("storm --ws --resume")


@pytest.mark.parametrize("qos, response", [(1, 0x40), (2, 0x50)])
def test_acknowledgements_are_delayed_and_stay_in_order(qos, response):
    with socket.create_server(("127.0.0.1", 0)) as server, ExitStack() as stack:
        arguments = f"pair -p 1 --ack-delay 20 --timeout 600 -H 127.0.0.1:{server.getsockname()[1]}"
        process = stack.enter_context(subprocess.Popen([make_mqload(False), *arguments.split()]))
        stack.callback(process.kill)
        subscriber = stack.enter_context(server.accept()[0])
        stream = stack.enter_context(subscriber.makefile("rb"))
        for reply in (b"\x20\x02\x00\x00", b"\x90\x03\x00\x01\x02"):
            stream.read(stream.read(2)[1])
            subscriber.sendall(reply)
        identifiers = [bytes([0, number]) for number in range(1, 101)]
        for _ in range(3):
            began = time.monotonic()
            subscriber.sendall(b"".join(packet(0x30 | qos << 1, text("t") + each) for each in identifiers))
            assert stream.read(400) == b"".join(packet(response, each) for each in identifiers)
            # A lower bound, which a slow machine cannot violate.
            assert time.monotonic() - began >= 0.02


@pytest.mark.parametrize("qos", [1, 2])
def test_acknowledgement_latency_is_reported(qos):
    figures = load(f"pair -p 2 -n 100 -q {qos} --ack-delay 5")
    assert 0 < figures["ack_us_p50"] <= figures["ack_us_p99"] <= figures["ack_us_max"]


def test_offline_subscribers_fetch_their_queues():
    figures = load("pair -p 2 -n 100 -q 1 --keep --offline")
    assert (figures["measured"], figures["unit"], figures["delivered"]) == (100, "message queued", 100)


def test_mqload_loses_no_messages_when_it_cannot_reach_the_requested_rate():
    figures = load("pair -p 1 -q 1 -w 1 -r 2M -d 0.1 --warmup-time 0.1 --skip-late")
    assert figures["sent"] == figures["expected"] == figures["delivered"]


@pytest.mark.parametrize("option", ["--ack-delay -1", "--ack-delay 5ms", "--warmup-time 1", "--offline"])
def test_mqload_rejects_invalid_options(option):
    with pytest.raises(SystemExit, match=f"mqload: {option.split()[0]} "):
        load(f"pair {option}")
