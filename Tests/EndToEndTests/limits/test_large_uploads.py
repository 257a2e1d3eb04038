"""Many clients send large packets at once, which share a sixteenth of the memory mark and half of the free pool."""

import contextlib
import pathlib
import select
import ssl
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.certificates import make_authority
from support.dunlin import until
from support.tiers import full_only
from support.webframes import WebRaw
from support.wire import PUBACK, Raw, Witness, publish, u16

ADDRESS = "127.0.0.1"
MARK = 160 << 20
BUDGET = MARK // 16 + (MARK // 5 * 4 - (52 << 20)) // 2
ACKNOWLEDGED = (PUBACK, u16(1))


def image(size):
    return publish("camera", bytes(size), 1, version=4)


class Cameras:
    """A node with a listener for each transport, and its clients."""

    def __init__(self, cluster, folder, stack):
        self.authority = make_authority(folder, [ADDRESS])
        flags = [*self.authority.flags, "--memory-mark", str(MARK), "--max-packet-size", "64M"]
        self.node = cluster.node(flags=flags, address=ADDRESS, ports={"mqtt": 0, "mqtts": 0, "ws": 0, "wss": 0})
        self.stack = stack
        self.pool = stack.enter_context(ThreadPoolExecutor(64))
        self.count = 0

    def connect(self, scheme="mqtt", keep_alive=0):
        def encrypt(socket):
            context = ssl.create_default_context(cafile=self.authority.certificate)
            return context.wrap_socket(socket, server_hostname=ADDRESS)

        kind = WebRaw if scheme.startswith("ws") else Raw
        address = (ADDRESS, self.node.ports[scheme])
        raw = self.stack.enter_context(kind(address, encrypt if scheme in ("mqtts", "wss") else None))
        self.count += 1
        raw.connect(f"camera{self.count}", version=4, keep_alive=keep_alive)
        return raw

    def upload(self, raw, data):
        """Sends in the background. The result is the node's response."""

        def run():
            raw.send(data)
            return raw.packet()

        return self.pool.submit(run)

    def occupy(self, sent):
        """A client that reserves the whole budget and stops. No socket buffer holds `sent`, so it has been granted."""
        raw, data = self.connect(), image(BUDGET)
        raw.send(data[:sent])
        return raw, data[sent:]

    def peak_bytes(self):
        status = pathlib.Path(f"/proc/{self.node.process.pid}/status").read_text()
        return int(status.partition("VmHWM:")[2].split()[0]) * 1024


@pytest.fixture
def cameras(cluster, tmp_path):
    with contextlib.ExitStack() as stack:
        yield Cameras(cluster, tmp_path, stack)


@pytest.mark.parametrize("scheme", ["mqtt", full_only("mqtts")])
def test_simultaneous_uploads_that_exceed_the_memory_mark_all_complete_below_it(cameras, scheme):
    data = memoryview(image(4_000_000))
    clients = [cameras.connect(scheme) for _ in range(50)]

    def send(raw):
        for start in range(0, len(data), 500_000):
            raw.send(data[start : start + 500_000])
            # A camera's link is slower than the node, so the uploads overlap.
            select.select([raw.socket], [], [], 0.02)
        return raw.packet()

    assert list(cameras.pool.map(send, clients)) == [ACKNOWLEDGED] * len(clients)
    assert cameras.peak_bytes() < MARK


def test_a_packet_larger_than_the_budget_completes(cameras):
    assert cameras.upload(cameras.connect(), image(BUDGET + 1_000_000)).result() == ACKNOWLEDGED


def test_paused_clients_outlast_their_keep_alive_and_small_packets_do_not_wait(cameras):
    # This client has sent more than half of the budget, so it keeps its reservation.
    holder, rest = cameras.occupy(BUDGET - 1000)
    schemes = ["mqtt", "mqtts", "ws", "wss"]
    uploads = [cameras.upload(cameras.connect(scheme, keep_alive=1), image(300_000)) for scheme in schemes]
    with contextlib.closing(Witness(cameras.node, "witness")) as witness:
        witness.check()
    assert cameras.upload(cameras.connect(), image(60_000)).result() == ACKNOWLEDGED
    cameras.connect(keep_alive=2).expect_end()
    assert not any(upload.done() for upload in uploads)
    assert cameras.upload(holder, rest).result() == ACKNOWLEDGED
    assert [upload.result() for upload in uploads] == [ACKNOWLEDGED] * len(schemes)


def test_a_packet_that_fits_the_budget_does_not_wait_behind_larger_ones(cameras):
    data = image(BUDGET * 3 // 4)
    holder, paused = cameras.connect(), cameras.connect()
    # This client has sent more than half of the budget, so it keeps its reservation.
    holder.send(data[:-1000])
    paused.send(data[:40_000])
    cameras.connect().expect_ping()
    assert cameras.upload(cameras.connect(), image(300_000)).result() == ACKNOWLEDGED
    assert cameras.upload(holder, data[-1000:]).result() == ACKNOWLEDGED
    assert cameras.upload(paused, data[40_000:]).result() == ACKNOWLEDGED


def test_clients_that_disconnect_during_an_upload_free_their_places(cameras):
    holder, _ = cameras.occupy(BUDGET - 1000)
    paused = cameras.connect()
    paused.send(image(BUDGET)[:40_000])
    cameras.connect().expect_ping()
    upload = cameras.upload(cameras.connect(), image(300_000))
    paused.reset()
    holder.reset()
    assert upload.result() == ACKNOWLEDGED


def test_clients_that_stop_early_in_a_packet_let_others_pass_and_can_finish_later(cameras):
    data = image(BUDGET // 2)
    stopped = [cameras.connect() for _ in range(3)]
    for raw in stopped:
        raw.send(data[:40_000])
    cameras.connect().expect_ping()
    assert cameras.upload(cameras.connect(), data).result() == ACKNOWLEDGED
    uploads = [cameras.upload(raw, data[40_000:]) for raw in stopped]
    assert [upload.result() for upload in uploads] == [ACKNOWLEDGED] * len(stopped)


@pytest.mark.full
def test_a_client_that_stops_late_in_a_packet_is_disconnected_if_others_need_its_memory(cameras):
    holder, _ = cameras.occupy(BUDGET - 1000)
    assert cameras.upload(cameras.connect(), image(300_000)).result() == ACKNOWLEDGED
    holder.expect_end()
    until(lambda: "almost stopped sending a large packet" in cameras.node.log(), "the node logs the reason")
