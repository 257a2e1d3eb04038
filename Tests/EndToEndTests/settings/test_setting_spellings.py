"""Values written as other programs accept them."""

import re

import pytest

from support.dunlin import BINARY
from support.installation import succeed

SPELLINGS = [
    ("join", "a,b:7000, [::1]:7946", "a, b:7000, [::1]:7946"),
    ("protocol-version", "3.1.1,5", "3.1.1, 5"),
    ("ws-origin", "https://a.example,https://b.example", "https://a.example, https://b.example"),
    ("ws-trusted-proxy", "10.0.0.4,fd00::/64", "10.0.0.4, fd00::/64"),
    ("jwt-key-file", "/A,b", "/A,b"),
    ("log-level", "WARN", "warning"),
    ("log-format", "JSON", "json"),
    ("gossip-profile", "WAN", "wan"),
    ("queue-full", "Drop-Oldest", "drop-oldest"),
    ("mqtt-port", "OFF", "off"),
    ("connect-rate", "Unlimited", "unlimited"),
]


@pytest.mark.parametrize("source", ["flag", "flag=", "file"])
def test_list_settings_accept_commas_and_keyword_settings_ignore_case(tmp_path, source):
    (tmp_path / "n.yaml").write_text("".join(f"{key}: '{value}'\n" for key, value, _ in SPELLINGS))
    arguments = {
        "flag": [word for key, value, _ in SPELLINGS for word in (f"--{key}", value)],
        "flag=": [f"--{key}={value}" for key, value, _ in SPELLINGS],
        "file": ["--config", tmp_path / "n.yaml"],
    }
    shown = dict(re.split(" {2,}", row)[:2] for row in succeed(BINARY, "config", *arguments[source]).splitlines())
    assert [shown[key] for key, _, _ in SPELLINGS] == [expected for _, _, expected in SPELLINGS]
