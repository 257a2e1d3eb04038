"""Imports that meet earlier imports, bridges and old file formats, and `node init --from` without a service.

To add a sample from a mosquitto without MQTT 5, run this in Tests/EndToEndTests:
`python -m from_mosquitto.test_moving_in EXECUTABLE VERSION`.
"""

import json
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from support import bridges
from support.bridges import Inbox, Uplink, remote_broker, send_numbers, wait_for_bridge
from support.dunlin import BINARY, ENVIRONMENT, PATIENCE, until
from support.importing import counts, publish, report, retained, retained_topics, run, succeed
from support.mosquitto_sessions import SAMPLES, create_session, has_session, mosquitto, numbered, resume
from support.released_data import CONTENT_TYPE, RESPONSE_TOPIC, Message, Session
from support.scripted_remote import closed_port, send, start_gateway
from support.tiers import full_only

OLD_FILTERS = ["orders/#", "/a/+", "$custom/a"]


def write_sample(executable, version):
    with tempfile.TemporaryDirectory() as directory:
        bridges.MOSQUITTO = executable
        broker = bridges.Mosquitto(Path(directory))
        path = Path(directory) / f"{broker.name}.conf"
        path.write_text(path.read_text().replace("set_tcp_nodelay true", ""))
        broker.start()
        for topic_filter in OLD_FILTERS:
            create_session(broker, "device", topic_filter, version=4, user="ann")
        send(broker, "state", b"\x00\xff", retain=True)
        send_numbers(broker, "orders/a", range(3), 2)
        broker.terminate()
        shutil.copyfile(Path(directory) / "mosquitto.db", SAMPLES / "old" / f"{version}.db")


@pytest.mark.parametrize("version", ["1.4.15", "1.5.8"])
def test_database_formats_3_and_4_are_imported(cluster, version):
    node = cluster.node()
    data = (SAMPLES / "old" / f"{version}.db").read_bytes()
    assert "the file ends within a chunk" in run(node, "import", "-", stdin=data[:-1])[2]
    result = report(node, "import", "-", stdin=data)
    assert counts(result) == {"retained": 1, "sessions": 1, "subscriptions": 3, "messages": 3}
    later = [Message(topic, b"later") for topic in ("orders", "/a/b", "$custom/a")]
    publish(node, *later)
    assert resume(node, "device", version=4) == numbered("orders/a", 3, 2) + later
    assert retained(node, "#", 1) == [Message("state", b"\x00\xff", 1, True)]


def test_an_import_replaces_sessions_that_no_client_has_used_since_the_trial_import(cluster, tmp_path):
    node = cluster.node(flags=["--data", str(tmp_path / "data"), "--queue-memory", "4K"])
    messages = numbered("orders", 400)
    with mosquitto(tmp_path) as broker:
        for name in ("unused", "used"):
            create_session(broker, name, "orders")
        publish(broker, *messages[:200], *(Message(f"state/{name}", b"first", 1, True) for name in "ab"))
    succeed(node, "import", broker.database)
    assert resume(node, "used") == messages[:200]
    own = Message("orders", b"acknowledged by Dunlin")
    publish(node, own, Message("state/b", b"own", 1, True))
    with mosquitto(tmp_path) as broker:
        assert resume(broker, "unused") == messages[:200]
        publish(broker, *messages[200:], *(Message(f"state/{name}", b"second", 1, True) for name in "ab"))
    node.kill()
    result = report(node.start_anywhere(), "import", broker.database)
    assert (result["sessions"], result["existing_sessions"], result["existing_retained"]) == (1, 1, 1)
    assert any("Skipped 400 queued messages" in note for note in result["notes"])
    node.kill()
    assert resume(node.start_anywhere(), "unused") == [*messages[200:], own]
    assert resume(node, "used") == [own]
    assert [message.payload for message in retained(node, "state/#", 2)] == [b"second", b"own"]


def test_import_reports_every_session_message_and_property_that_it_skips(cluster, tmp_path):
    content = (CONTENT_TYPE, "t" * 200)
    with mosquitto(tmp_path) as broker, Session(broker, "clean", clean=True, version=4) as unsaved:
        unsaved.subscribe("orders", 1)
        create_session(broker, "worker", "$share/workers/jobs")
        publish(broker, Message("state", b"x", 1, True, (content, (RESPONSE_TOPIC, ""))), *numbered("orders", 2))
        broker.terminate()
    node = cluster.node()
    assert report(node, "import", broker.database)["notes"] == [
        "Skipped 2 messages of sessions that mosquitto did not save.",
        "Skipped 1 session without subscriptions or messages.",
        "Skipped 1 invalid Response Topic; the messages are imported without it.",
    ]
    assert not has_session(node, "worker")
    assert retained(node, "state", 1) == [Message("state", b"x", 1, True, (content,))]


@pytest.mark.parametrize("identity", ["local_clientid Cloud", full_only("remote_clientid gateway-hq")])
def test_a_running_bridge_forwards_an_imported_backlog_once(cluster, tmp_path, identity):
    with remote_broker("dunlin", tmp_path) as remote, closed_port() as closed:
        inbox = Inbox(remote, "plant/a")
        node = start_gateway(cluster, tmp_path, f"mqtt://{remote.host}")
        lines = ["connection edge", f"address {closed.removeprefix('mqtt://')}", identity, "topic plant/# out 1"]
        for numbers in (range(30), range(30, 100)):
            with mosquitto(tmp_path, [*lines, "notifications false"]) as broker:
                send_numbers(broker, "plant/a", numbers, 1)
            assert counts(report(node, "import", broker.database)) == {"messages": len(numbers)}
            wait_for_bridge(node, queued_messages=0)
            node.terminate()
            node.start()
        assert report(node, "import", broker.database)["messages"] == 0
        assert inbox.collect(node, remote, 1) == list(range(100))


def test_a_bridge_forwards_imported_retained_values_only_for_topics_that_the_remote_lacks(cluster, tmp_path):
    with remote_broker("dunlin", tmp_path) as remote, Uplink(remote) as uplink:
        send(remote, "config/a", b"new", retain=True)
        uplink.fail()
        node = start_gateway(cluster, tmp_path, uplink.url, both=["config/#"])
        lines = [json.dumps({"topic": f"config/{name}", "payload": "old"}) for name in "ab"]
        succeed(node, "retained", "import", stdin="\n".join(lines).encode())
        node.kill()
        node.start()
        uplink.restore()
        until(lambda: len(retained_topics(remote, "config/#")) == 2, "the remote broker has the missing value")
        for broker in (node, remote):
            assert [message.payload for message in retained(broker, "config/#", 2)] == [b"new", b"old"]


def test_init_refuses_to_migrate_until_mosquitto_is_stopped_and_untranslated_settings_are_reviewed(cluster, tmp_path):
    site = tmp_path / "site"

    def init(*flags):
        command = [BINARY, "init", "--from", configuration, "--directory", site, *flags]
        done = subprocess.run(command, capture_output=True, text=True, env=ENVIRONMENT, timeout=2 * PATIENCE)
        return done.returncode, done.stdout + done.stderr

    with mosquitto(tmp_path) as broker:
        configuration = tmp_path / f"{broker.name}.conf"
        create_session(broker, "device", "orders")
        publish(broker, *numbered("orders", 3))
        assert init("--dry-run")[0] == 0
        status, output = init()
        assert status == 1 and "Stop mosquitto" in output and not site.exists(), output
    with configuration.open("a") as file:
        file.write("connection lazy\naddress 127.0.0.1:1\nstart_type lazy\ntopic a out\n")
    status, output = init()
    assert status == 1 and f"correct them in {site}/dunlin.yaml" in output, output
    edited = (site / "dunlin.yaml").read_text() + "# The bridge is not needed.\n"
    assert "strict-topics: false" not in edited
    (site / "dunlin.yaml").write_text(edited)
    status, output = init()
    assert status == 0 and (site / "dunlin.yaml").read_text() == edited, output
    assert resume(cluster.node(flags=["--data", str(site / "data")]), "device") == numbered("orders", 3)


if __name__ == "__main__":
    write_sample(*sys.argv[1:])
