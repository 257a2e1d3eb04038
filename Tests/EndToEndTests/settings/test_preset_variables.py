"""A variable that the systemd unit or the container image sets never overrides the settings file silently."""

import re

import pytest

from support.command_line import run, settings
from support.dunlin import ROOT, until

RECIPES = (ROOT / "deploy/dunlin.service").read_text() + (ROOT / "deploy/Dockerfile").read_text()
PRESETS = dict(re.findall(r"^(?:Environment=|ENV )(DUNLIN_\w+)=(\S+)$", RECIPES, re.MULTILINE))
IN_FILE = {"DUNLIN_DATA": ("data", "/srv/dunlin"), "DUNLIN_CONSOLE_BIND": ("console-bind", "127.0.0.1")}


@pytest.mark.parametrize("variable", PRESETS)
def test_config_warns_only_if_an_environment_variable_overrides_a_different_value_in_the_file(tmp_path, variable):
    key, value = IN_FILE[variable]
    path = tmp_path / "dunlin.yaml"
    path.write_text(f"{key}: {value}\n")
    for harmless in ["", value]:
        done = run("config", "--config", path, environment={variable: harmless})
        assert (settings(done)[key][0], done.stderr) == (value, "")

    done = run("config", "--config", path, environment=PRESETS)
    assert settings(done)[key] == (PRESETS[variable], variable)
    assert f"{variable}={PRESETS[variable]} overrides {key} in {path} line 1" in done.stderr


def test_a_node_warns_when_the_environment_overrides_the_data_directory_in_its_settings_file(cluster, tmp_path):
    path = tmp_path / "dunlin.yaml"
    path.write_text(f"data: {tmp_path}/ignored\n")
    node = cluster.node(environment={"DUNLIN_CONFIG": str(path), "DUNLIN_DATA": f"{tmp_path}/used"})
    assert (tmp_path / "used/dunlin.db").exists()
    assert not (tmp_path / "ignored").exists()
    until(lambda: re.search(r" warning .*DUNLIN_DATA=\S+ overrides data", node.log()), "the warning is logged")
