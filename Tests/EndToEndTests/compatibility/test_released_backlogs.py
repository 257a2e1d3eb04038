"""The outbox, dead letters, jobs and retained export that `released_backlogs.py` stored with each release are read."""

import shutil
from dataclasses import replace

import pytest

from support.bridges import remote_broker, wait_for_bridge
from support.dunlin import until
from support.importing import comparable, counts, drain, report, retained, succeed
from support.outbox import outbox
from support.released_backlogs import BACKLOGS, EXPORT, GROUP, JOBS, member
from support.released_data import NAME, PARTNER, QUEUED, RETAINED, Session, expiring, lasting


@pytest.fixture(params=sorted(path.name for path in BACKLOGS.iterdir()))
def folder(request, cluster, tmp_path):
    yield shutil.copytree(BACKLOGS / request.param, tmp_path, dirs_exist_ok=True)
    for node in cluster.nodes:
        assert "corrupt" not in node.log()


def assert_same(received, sent):
    assert expiring(received) == expiring(sent)
    assert [comparable(lasting(message)) for message in received] == [comparable(message) for message in sent]


@pytest.mark.matrix(every=3)
def test_an_outbox_stored_by_an_earlier_release_is_delivered_to_the_returning_member(cluster, folder):
    holder = member(cluster, folder, NAME)
    assert outbox(holder) == {PARTNER: len(QUEUED)}
    with Session(member(cluster, folder, PARTNER), "historian") as historian:
        assert_same([delivery.message for delivery in historian.take(len(QUEUED))], QUEUED)
        until(lambda: not outbox(holder), "the outbox is empty")
        assert drain(historian) == []


@pytest.mark.matrix(every=3)
def test_dead_letters_keep_their_reasons_and_can_be_retried(cluster, folder):
    with remote_broker("dunlin", folder) as remote, Session(remote, "headquarters") as receiver:
        receiver.subscribe("queue/#", 2)
        node = member(cluster, folder, NAME, remote.host)
        wait_for_bridge(node, state="connected", dead_letters=len(QUEUED))
        items = report(node, "dead-letters", "list", "hq")["items"]
        assert [item["topic"] for item in items] == [message.topic for message in QUEUED]
        assert all("no longer matches" in item["reason"] for item in items)
        succeed(node, "dead-letters", "retry", "hq")
        # The bridge chooses the QoS.
        received = [replace(delivery.message, qos=1) for delivery in receiver.take(len(QUEUED))]
        assert_same(received, [replace(message, qos=1) for message in QUEUED])
        wait_for_bridge(node, queued_messages=0, dead_letters=0)


@pytest.mark.matrix(every=3)
def test_a_new_worker_gets_the_jobs_of_offline_members(cluster, folder):
    node = member(cluster, folder, NAME)
    member(cluster, folder, PARTNER)
    with Session(node, "new-worker") as worker:
        worker.subscribe(GROUP, 2)
        jobs = [delivery.message for delivery in worker.take(len(JOBS))]
        assert sorted(jobs, key=lambda job: job.topic) == JOBS
    for client_id in ("worker-1", "worker-2"):
        with Session(node, client_id) as worker:
            assert worker.is_present and drain(worker) == []


def test_a_retained_export_from_an_earlier_release_is_imported(cluster, folder):
    node = cluster.node()
    assert counts(report(node, "retained", "import", folder / EXPORT)) == {"retained": len(RETAINED)}
    assert_same(retained(node, "retained/#", len(RETAINED)), sorted(RETAINED, key=lambda message: message.topic))
