"""Oversized mosquitto configurations produce short output."""

import pytest

from support.dunlin import BINARY
from support.installation import run

CASES = {
    "bytes": ("\n" * 2_000_000, 1, "larger than 1048576 bytes"),
    "long line": ("x" * 20_000, 1, "line 1: the line is longer"),
    "options": ("user a\n" * 10_001, 1, "10,000 options"),
    "includes": ("include_dir FOLDER\n" * 1001, 1, "1,000 files"),
    "listeners": ("listener 1\n" * 1000, 1, "up to 12"),
    "long path": ("include_dir /\x1b" + "x" * 16_000, 1, "cannot read the directory"),
    "unknown options": ("user a\n" + "".join(f"\x1b{n} 1\n" for n in range(3000)), 0, "Further notes omitted"),
    "bridge topics": ("connection a\n" + "topic a\n" * 3000 + "pid_file /p", 0, "pid_file: not needed"),
    "values": ("listener 1\naccept_protocol_versions " + "4," * 5000, 0, "more than 100 values"),
}


@pytest.mark.parametrize("name", CASES)
@pytest.mark.matrix(every=3)
def test_converting_an_oversized_mosquitto_configuration_gives_short_escaped_output(tmp_path, name):
    text, status, words = CASES[name]
    (tmp_path / "empty.conf").touch()
    (tmp_path / "main").write_text(text.replace("FOLDER", str(tmp_path)))
    done = run(BINARY, "config", "--from", tmp_path / "main")
    assert len(done.stdout) < 40_000 and len(done.stderr) < 1000
    output = done.stdout + done.stderr
    assert done.returncode == status and words in output and "\x1b" not in output
