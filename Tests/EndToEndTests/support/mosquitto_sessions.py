"""Creates sessions in a mosquitto and resumes them after an import."""

import contextlib
from pathlib import Path

from support import bridges
from support.importing import (
    drain,
)
from support.released_data import Message, Session

SAMPLES = Path(__file__).resolve().parents[1] / "samples/mosquitto_databases"


@contextlib.contextmanager
def mosquitto(directory, settings=()):
    """Runs mosquitto. After the block, it has exited and saved `broker.database`."""
    with bridges.remote_broker("mosquitto", directory, settings) as broker:
        broker.database = directory / "mosquitto.db"
        yield broker
        assert broker.terminate() == 0


def create_session(broker, client_id, topic_filter, options=2, identifier=0, **connecting):
    with Session(broker, client_id, **connecting) as session:
        session.subscribe(topic_filter, options, identifier)
        session.leave()


def resume(node, client_id, **connecting):
    """Returns the queued messages of a session, which must be present."""
    with Session(node, client_id, **connecting) as session:
        assert session.is_present
        messages = drain(session)
        session.leave()
    return messages


def has_session(node, client_id):
    """Discards the session, if there is one."""
    with Session(node, client_id, expiry=0) as session:
        session.leave()
        return session.is_present


def numbered(topic, count, qos=1):
    return [Message(topic, b"%d" % number, qos) for number in range(count)]
