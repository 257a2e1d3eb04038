"""The command line, settings and exit statuses of the `node` program, as it reports them."""

import json
import os
import re
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from surface import Surface

ROOT = Path(__file__).resolve().parents[2]
BINARY = os.environ.get("DUNLIN_NODE", str(ROOT / ".build/test/release/node"))

# A node reads DUNLIN_ variables as settings, but those in this environment are meant for the tests.
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("DUNLIN_")}
# The default data directory is part of the recorded surface, so it must not depend on the user. No node stores there.
ENVIRONMENT["XDG_STATE_HOME"] = "/nonexistent"
PATIENCE = 60.0


def run(*arguments: str, environment: dict[str, str] | None = None) -> subprocess.CompletedProcess[str]:
    """Runs the program until it exits."""
    return subprocess.run(
        [BINARY, *arguments],
        check=False,
        capture_output=True,
        text=True,
        timeout=PATIENCE,
        stdin=subprocess.DEVNULL,
        env=ENVIRONMENT | (environment or {}),
    )


def command_line() -> Surface:
    """All commands and their arguments, from the argument parser's JSON help dump."""
    done = run("--experimental-dump-help")
    if done.returncode != 0:
        raise ValueError(f"`node --experimental-dump-help` fails: {done.stderr}")
    return without_repeats(dict(command_items(json.loads(done.stdout)["command"], "")))


def without_repeats(surface: Surface) -> Surface:
    """Omits the parser's own flags, and those that `node config` shares with `node`."""

    def is_repeated(name: str) -> bool:
        is_shared = name.startswith("option node config -") and name.replace(" config", "", 1) in surface
        return is_shared or name.endswith((" --help", " --version"))

    return {name: promises for name, promises in surface.items() if not is_repeated(name)}


def command_items(command: dict[str, Any], parent: str) -> Iterator[tuple[str, tuple[str, ...]]]:
    """A command, its arguments and its subcommands, as items of the surface."""
    name = f"{parent} {command['commandName']}".strip()
    yield f"command {name}", ()
    for argument in command.get("arguments") or []:
        names = [f"{'-' if one['kind'] == 'short' else '--'}{one['name']}" for one in argument.get("names") or []]
        promises = []
        if argument["kind"] != "flag":
            promises.append(f"takes {argument['valueName']}")
        if argument["isOptional"]:
            promises.append("may be left out")
        if argument["isRepeating"]:
            promises.append("may be repeated")
        if "defaultValue" in argument:
            promises.append(f"default {argument['defaultValue']}")
        promises += [f"takes {value}" for value in argument.get("allValues") or []]
        if argument["kind"] == "positional":
            yield f"argument {name} {argument['valueName']}", tuple(promises)
        for one in names:
            yield f"option {name} {one}", tuple(promises)
    for inner in command.get("subcommands") or []:
        yield from command_items(inner, name)


def settings() -> Surface:
    """The keys of the settings file, the environment variables, and the defaults."""
    sample = (ROOT / "deploy/dunlin.yaml").read_text()
    text = re.sub(r"^#([a-z][a-z0-9-]+:)", r"\1", sample, flags=re.MULTILINE)
    # The secret excludes the sample's cluster-key-file.
    return _settings_in(text) | _settings_in("cluster-secret: 0123456789abcdef\n")


def _settings_in(text: str) -> Surface:
    """The settings of one YAML file, and their variables."""
    values = dict(re.findall(r"^([a-z][a-z0-9-]+): *(.*?)(?: +#.*)?$", text, re.MULTILINE))
    variables = {
        f"DUNLIN_{key.upper().replace('-', '_')}": re.sub(r"[\[\]'\" ]", "", value) for key, value in values.items()
    }
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder) / "node.yaml"
        path.write_text(text)
        from_file = _configuration("--config", str(path))
        empty = Path(folder) / "empty.yaml"
        empty.write_text("")
        from_variables = _configuration(environment=variables | {"DUNLIN_CONFIG": str(empty)})
    surface: Surface = {}
    for key, (value, _) in _configuration().items():
        promises = ["in a file"] if from_file[key][1].startswith(f"{path} line ") else []
        promises += [source for source in from_variables[key][1:] if source.startswith("DUNLIN_")]
        if promises:
            surface[f"setting {key}"] = (*promises, *([] if value == "-" else [f"default {value}"]))
    return surface


def _configuration(*arguments: str, environment: dict[str, str] | None = None) -> dict[str, tuple[str, str]]:
    """What `node config` prints: value and source of each setting."""
    done = run("config", *arguments, environment=environment)
    if done.returncode != 0:
        raise ValueError(f"`node config` refuses the settings of deploy/dunlin.yaml: {done.stderr}")
    rows = [re.split(r" {2,}", line) for line in done.stdout.splitlines()[1:]]
    return {key: (value, source) for key, value, source in rows}


def exits() -> Surface:
    """The exit statuses of failing commands, by kind of error."""
    with tempfile.TemporaryDirectory() as folder:
        nowhere = {"DUNLIN_CONTROL_SOCKET": f"{folder}/"}
        missing = f"{folder}/missing/file"
        ends = {
            "node, a flag that does not exist": run("--no-such-flag"),
            "node, a value that is wrong": run("--mqtt-port", "many"),
            "node, a data directory that cannot be made": run("--bind", "127.0.0.1", *NO_PORTS, "--data", missing),
            "node config, a value that is wrong": run("config", "--mqtt-port", "many"),
            "node config --check, a file that is missing": run("config", "--check", "--password-file", missing),
            "node passwd, a file that is missing": run("passwd", "--delete", missing, "alice"),
            "node members, no node": run("members", environment=nowhere),
            "node status, no node": run("status", environment=nowhere),
            "node drain, no node": run("drain", environment=nowhere),
            "node key list, no node": run("key", "list", environment=nowhere),
            "node bridges, no node": run("bridges", environment=nowhere),
            "node check, no node": run("check", environment=nowhere),
        }
    return {f"exit {what}": (f"status {done.returncode}",) for what, done in ends.items()}


NO_PORTS = ("--mqtt-port", "0", "--ws-port", "off", "--gossip-port", "off")
