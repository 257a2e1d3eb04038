"""WebSocket origins with a wildcard, which match no page."""

import subprocess

import pytest

from support.dunlin import BINARY, ENVIRONMENT, PATIENCE


@pytest.mark.parametrize(
    ("text", "warned"),
    [
        ("ws-origin: '*'", ["*"]),
        ("listeners:\n- {port: 8080, transport: ws, ws-origin: 'https://*.example.org'}", ["https://*.example.org"]),
        ("ws-origin: https://example.org", []),
    ],
)
def test_a_wildcard_origin_is_accepted_with_a_warning(tmp_path, text, warned):
    (tmp_path / "dunlin.yaml").write_text(text)
    command = [BINARY, "config", "--config", tmp_path / "dunlin.yaml"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE, env=ENVIRONMENT)
    assert done.returncode == 0, done.stderr
    assert [line.split("'")[1] for line in done.stderr.splitlines() if "matches no page" in line] == warned
