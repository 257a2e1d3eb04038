"""The tables of settings, which scripts/settings_tables.py generates from the flags."""

import re
import subprocess
import sys

from support.command_line import run, settings
from support.dunlin import BINARY, ENVIRONMENT, PATIENCE, ROOT

PAGE = ROOT / "docs/reference/configuration.md"


def generate(*arguments):
    return subprocess.run(
        [sys.executable, ROOT / "scripts/settings_tables.py", *arguments],
        env=ENVIRONMENT | {"DUNLIN_NODE": str(BINARY)},
        capture_output=True,
        text=True,
        timeout=PATIENCE,
    )


def test_the_tables_of_settings_are_up_to_date():
    done = generate("--check")
    assert done.returncode == 0, done.stderr


def test_an_outdated_table_fails_the_check_until_the_script_rewrites_it(tmp_path):
    page = tmp_path / "page.md"
    page.write_text(PAGE.read_text().replace("| 1883 |", "| 1884 |") + "Other text.\n")
    done = generate("--check", page)
    assert done.returncode == 1
    assert "Run `scripts/settings_tables.py`" in done.stderr
    assert generate(page).returncode == 0
    assert "| `--mqtt-port PORT` | 1883 |" in page.read_text()
    assert page.read_text().endswith("Other text.\n")


def test_an_option_group_without_a_table_is_an_error(tmp_path):
    page = tmp_path / "page.md"
    page.write_text(PAGE.read_text().replace("<!-- settings: Storage -->", ""))
    done = generate(page)
    assert done.returncode == 1
    assert "must name each option group once" in done.stderr


def test_the_defaults_that_the_help_gives_the_tables_are_those_in_effect():
    # A default of several words depends on other settings or on the machine.
    shown = dict(re.findall(r"^\| `--([a-z0-9-]+)[^`]*` \| (\S+) \| ", PAGE.read_text(), re.MULTILINE))
    actual = {key: value for key, (value, _) in settings(run("config")).items()}
    # This default depends on the user and the host.
    compared = shown.keys() - {"data"}
    unset = {"none", "all", "detected"}
    assert len(compared) > 80
    assert [key for key in compared if shown[key] not in (unset if actual[key] == "-" else {actual[key]})] == []
