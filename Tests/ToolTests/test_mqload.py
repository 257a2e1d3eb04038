"""mqload over TLS and WebSocket, against mosquitto."""

import shutil
from argparse import Namespace

import pytest

from cells import Cell
from compare import measure, start_mosquitto

MOSQUITTO = shutil.which("mosquitto", path="/usr/sbin:/usr/local/sbin:/usr/bin")


def load(arguments):
    options = Namespace(mosquitto=MOSQUITTO, pin_broker=[], pin_load=[], failures=[])
    figures = measure(options, start_mosquitto, Cell("", "", f"{arguments} --settle 0 --timeout 60"))
    assert options.failures == []
    return figures


# A frame has three ways to say its length; the last size also takes several records and reads.
# There are few large messages, as mosquitto 2.0 takes over a second for each over WebSocket.
@pytest.mark.parametrize("size, count", [(64, 100), (1024, 20), (70_000, 2)])
@pytest.mark.parametrize("transport", ["--tls", "--ws"])
def test_all_messages_arrive(transport, size, count):
    assert load(f"pair -p 2 -n {count} -q 1 -s {size} {transport}")["delivered"] == count


def test_clients_come_back_with_their_tls_sessions():
    figures = load("storm -c 20 --tls --resume --hold 0")
    assert (figures["connected"], figures["resumed_percent"]) == (20, 100)
    assert figures["first_connect_cpu_us"] > 0


def test_sessions_that_a_broker_does_not_resume_are_not_counted(tmp_path, monkeypatch):
    settings = tmp_path / "openssl.cnf"
    settings.write_text("openssl_conf=a\n[a]\nssl_conf=b\n[b]\nsystem_default=c\n[c]\nNumTickets=0\n")
    monkeypatch.setenv("OPENSSL_CONF", str(settings))
    figures = load("storm -c 20 --tls --resume --hold 0")
    assert (figures["connected"], figures["resumed_percent"]) == (20, 0)


def test_memory_is_read_after_traffic():
    assert load("pair -p 20 -n 100 --tls --hold 0")["rss_bytes_per_connection"] > 0


def test_resumption_needs_tls():
    with pytest.raises(SystemExit, match="--resume is for storm with --tls"):
        load("storm --ws --resume")
