"""Runs real MQTT client libraries through the programs in `real_clients/drivers`, which all have one interface.

A driver's arguments are HOST PORT CA USER PASSWORD FILTER CLIENT_ID. It connects with TLS, subscribes to FILTER at
QoS 1, and reconnects after a failure. It has a persistent session unless CLIENT_ID is empty. All other settings are
the library's defaults.

For each input line `TOPIC PAYLOAD`, it publishes a message at QoS 1. Its output lines are `connected`, `subscribed`,
`message TOPIC PAYLOAD` and `acknowledged PAYLOAD`. Topics and payloads contain no white space.
"""

import contextlib
import dataclasses
import os
import pathlib
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import NamedTuple

from support.dunlin import ENVIRONMENT, PATIENCE, ROOT, require, until

DRIVERS = ROOT / "Tests/EndToEndTests/real_clients/drivers"
HOME_ASSISTANT_PYTHON = ROOT / ".build/home-assistant/bin/python"
NODE_MODULES = pathlib.Path("/usr/share/nodejs")


@dataclasses.dataclass(frozen=True)
class Library:
    name: str
    is_installed: bool
    # Returns the driver's command, and compiles it first if necessary.
    command: Callable[[], list[str]]
    variables: Mapping[str, str] = dataclasses.field(default_factory=dict)
    has_persistent_sessions: bool = True

    def with_variables(self, **variables: object) -> "Library":
        """Each driver's source lists the variables that it reads."""
        added = {name: str(value) for name, value in variables.items()}
        return dataclasses.replace(self, variables={**self.variables, **added})


def _interpreted(name: str, interpreter: str | pathlib.Path, source: str, needs: bool = True) -> Library:
    return Library(name, needs and bool(shutil.which(interpreter)), lambda: [str(interpreter), str(DRIVERS / source)])


def _compiled(name: str, header: str, sources: list[str], libraries: list[str]) -> Library:
    def command() -> list[str]:
        program = ROOT / ".build/drivers" / name
        if not program.exists() or any(
            program.stat().st_mtime < path.stat().st_mtime for path in DRIVERS.glob("*.[ch]")
        ):
            program.parent.mkdir(parents=True, exist_ok=True)
            # Tests in other processes may run or compile it at the same time.
            part = f"{program}.{os.getpid()}"
            flags = [f"-l{library}" for library in libraries]
            subprocess.run(["cc", "-O1", "-Wall", "-o", part, *sources, *flags], cwd=DRIVERS, check=True)
            os.replace(part, program)
        return [str(program)]

    return Library(name, pathlib.Path("/usr/include", header).exists(), command)


PAHO_PYTHON = _interpreted("paho-python", sys.executable, "paho_python.py")
PAHO_EVENT_LOOP = _interpreted("paho-event-loop", sys.executable, "paho_python.py").with_variables(PAHO_LOOP="asyncio")
PAHO_C = _compiled("paho-c", "MQTTAsync.h", ["paho_c.c"], ["paho-mqtt3as"])
MOSQUITTO = _interpreted("mosquitto", sys.executable, "mosquitto_tools.py", bool(shutil.which("mosquitto_sub")))
# The command `node` may be the broker.
MQTT_JS = _interpreted("mqtt-js", "nodejs", "mqtt_js.js", (NODE_MODULES / "mqtt").exists()).with_variables(
    NODE_PATH=NODE_MODULES
)
BEARSSL = _compiled("bearssl", "bearssl.h", ["device.c", "bearssl.c"], ["bearssl"])
MBEDTLS = _compiled("mbedtls", "mbedtls/ssl.h", ["device.c", "mbedtls.c"], ["mbedtls", "mbedx509", "mbedcrypto"])
HOME_ASSISTANT = dataclasses.replace(
    _interpreted("home-assistant", HOME_ASSISTANT_PYTHON, "home_assistant.py"), has_persistent_sessions=False
)


@dataclasses.dataclass(frozen=True)
class Login:
    host: str
    port: int
    ca: pathlib.Path
    user: str
    password: str


class Event(NamedTuple):
    """An output line of a driver, with its time on the monotonic clock."""

    time: float
    kind: str
    words: list[str]


class RealClient:
    """A running driver. `prefix` is put before its command, to run it on a host of a `Network`."""

    def __init__(
        self, library: Library, login: Login, topic_filter: str, client_id: str = "", prefix: Sequence[str] = ()
    ) -> None:
        require(library.is_installed, f"{library.name} is not installed; scripts/test installs it")
        self.library = library
        self.events: list[Event] = []
        arguments = [*map(str, dataclasses.astuple(login)), topic_filter, client_id]
        command = [*prefix, *library.command(), *arguments]
        self._folder = tempfile.TemporaryDirectory()
        self._log = pathlib.Path(self._folder.name, "errors")
        with self._log.open("w") as log:
            self._process = subprocess.Popen(
                command,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                text=True,
                bufsize=1,
                cwd=self._folder.name,
                env={**ENVIRONMENT, **library.variables},
                start_new_session=True,
            )
        threading.Thread(target=self._collect, daemon=True).start()

    def __enter__(self) -> "RealClient":
        return self

    def __exit__(self, *_exception: object) -> None:
        self.stop()

    def _collect(self) -> None:
        for line in self._process.stdout or []:
            kind, *words = line.split()
            self.events.append(Event(time.monotonic(), kind, words))

    def reported(self, kind: str) -> list[Event]:
        return [event for event in list(self.events) if event.kind == kind]

    def payloads(self, kind: str = "message") -> list[str]:
        """The payloads of the received messages, or of those that were `acknowledged`."""
        return [event.words[-1] for event in self.reported(kind)]

    def errors(self) -> str:
        return self._log.read_text()

    def publish(self, topic: str, payload: str) -> None:
        print(topic, payload, file=self._process.stdin)

    def wait_until(self, condition: Callable[[], object], what: str, seconds: float = PATIENCE) -> None:
        """Fails with the driver's last output, and at once if the driver exits."""
        with contextlib.suppress(AssertionError):
            until(lambda: condition() or self._process.poll() is not None, what, seconds)
        assert condition(), (
            f"{self.library.name}: expected that {what}. It has {len(self.payloads())} messages, "
            f"{len(self.reported('connected'))} connections and exit status {self._process.poll()}.\n"
            f"{self.events[-3:]}\n{self.errors()[-2000:]}"
        )

    def wait_for(self, kind: str) -> None:
        self.wait_until(lambda: self.reported(kind), f"it reports '{kind}'")

    def wait_for_payloads(self, payloads: Iterable[str], seconds: float = PATIENCE) -> None:
        expected = set(payloads)
        self.wait_until(lambda: expected <= set(self.payloads()), f"it receives {len(expected)} messages", seconds)

    def signal(self, number: int) -> None:
        """Signals the driver and its child processes."""
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self._process.pid, number)

    def stop(self) -> None:
        """Ends the connection without a DISCONNECT."""
        self.signal(signal.SIGKILL)
        self._process.wait()
        self._folder.cleanup()
