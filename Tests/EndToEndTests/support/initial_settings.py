"""The settings that `node init` gives a pair, so that fixtures test what users run."""

import functools
import pathlib
import tempfile
from typing import Any

import yaml

from support.dunlin import BINARY
from support.installation import succeed

# Each fixture has its own addresses and listeners.
_PLACEMENT = {"join", "mqtt-port", "mqtts-port", "ws-port", "wss-port"}


@functools.cache
def _written(binary: str, flags: tuple[str, ...]) -> dict[str, Any]:
    with tempfile.TemporaryDirectory() as folder:
        succeed(binary, "init", "--directory", folder, "--name", "n1", "--hosts", "127.0.0.1,192.0.2.1", *flags)
        settings = yaml.safe_load(pathlib.Path(folder, "dunlin.yaml").read_text())
    return {key: value for key, value in settings.items() if key not in _PLACEMENT and folder not in str(value)}


def initial_settings(*flags: str, binary: str = BINARY) -> dict[str, Any]:
    """Everything in the `dunlin.yaml` of `init FLAGS`, except for addresses, listeners and paths."""
    return dict(_written(binary, flags))


def pair_variables() -> dict[str, str]:
    """The same as environment variables, which a test's flags override, and without the need to log in."""
    settings = {key: value for key, value in initial_settings().items() if key not in ("users", "replicas")}
    return {"DUNLIN_" + key.upper().replace("-", "_"): str(value) for key, value in settings.items()}
