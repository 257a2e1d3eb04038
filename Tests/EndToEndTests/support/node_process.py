"""Notices nodes that crash or exit when no test has asked them to. `conftest.py` fails the current test for each."""

from __future__ import annotations

import re
import signal
import subprocess
from pathlib import Path

# A crashing process can spend seconds on its report, and teardown may kill it before it exits.
CRASH_REPORT: re.Pattern[str] = re.compile(
    r"\b(Fatal error|Precondition failed|Assertion failed|\w+Sanitizer)\b|\*\*\* Signal \d"
)
STATUS_AFTER_SIGNAL: dict[int, int] = {signal.SIGKILL: -signal.SIGKILL, signal.SIGTERM: 0, signal.SIGINT: 0}

_watched: list[NodeProcess] = []


class NodeProcess(subprocess.Popen[str]):
    """One run of a node, with its standard error appended to a log file."""

    def __init__(self, command: list[str], log: Path, environment: dict[str, str]) -> None:
        self.expected_statuses: set[int] = set()
        self._log: Path = log
        with log.open("ab") as file:
            self._log_offset: int = file.tell()
            super().__init__(
                command, stdout=subprocess.PIPE, stderr=file, stdin=subprocess.DEVNULL, text=True, env=environment
            )
        _watched.append(self)

    def send_signal(self, number: int) -> None:
        if number in STATUS_AFTER_SIGNAL and self.poll() is None:
            self.expected_statuses.add(STATUS_AFTER_SIGNAL[number])
        super().send_signal(number)

    def failure(self) -> str | None:
        """Describes an unexpected exit, or a crash report that was logged since the last call."""
        status: int | None = self.poll()
        added: bytes = self._log.read_bytes()[self._log_offset :] if self._log.exists() else b""
        self._log_offset += added.rfind(b"\n") + 1
        text: str = added.decode(errors="replace")
        if report := CRASH_REPORT.search(text):
            start: int = text.rfind("\n", 0, report.start()) + 1
            return f"{self._log.stem} crashed; see {self._log}:\n{text[start:][:8000]}"
        if status is not None and status not in self.expected_statuses:
            return f"{self._log.stem} exited unexpectedly with status {status}; see {self._log}:\n{text[-2000:]}"
        return None


def take_failures() -> list[str]:
    """Returns each failure once, including those of nodes that have since been restarted."""
    failures: list[str] = []
    for process in list(_watched):
        if failure := process.failure():
            failures.append(failure)
        if failure or process.returncode is not None:
            _watched.remove(process)
    return failures
