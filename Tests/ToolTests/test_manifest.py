"""Checks the package manifest as SwiftPM evaluates it."""

import json
import subprocess
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


def test_every_target_declares_its_indirect_dependencies_so_that_changes_recompile_it(tmp_path):
    command = ["swift", "package", "--scratch-path", tmp_path, "dump-package"]
    targets = json.loads(subprocess.check_output(command, cwd=ROOT))["targets"]
    swift = {target["name"]: target["dependencies"] for target in targets if target["settings"]}
    direct = {
        name: {entry["byName"][0] for entry in entries if "byName" in entry} & swift.keys()
        for name, entries in swift.items()
    }
    assert "LocalBroker" in direct["node"]
    for name, dependencies in direct.items():
        for dependency in dependencies:
            assert direct[dependency] <= dependencies, f"{name} lacks dependencies of {dependency}"
