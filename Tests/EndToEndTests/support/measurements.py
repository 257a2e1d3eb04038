"""Time and memory measurements. Tests only record them; Benchmarks/bounds.py compares them with their bounds."""

import json
import os


def record(name: str, value: float) -> None:
    """Appends a JSON line to the file named by DUNLIN_MEASUREMENTS. Does nothing if that is not set."""
    if path := os.environ.get("DUNLIN_MEASUREMENTS"):
        with open(path, "a") as file:
            file.write(json.dumps({"name": name, "value": value}) + "\n")
