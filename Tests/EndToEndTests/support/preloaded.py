"""Libraries for LD_PRELOAD."""

import os
import pathlib
import subprocess
import threading

from support.dunlin import ROOT


def library(name: str) -> pathlib.Path:
    """Compiles `name`.c of this folder if that has not been done."""
    source = pathlib.Path(__file__).with_name(f"{name}.c")
    built = ROOT / f".build/{name}.so"
    if not built.exists() or built.stat().st_mtime < source.stat().st_mtime:
        built.parent.mkdir(exist_ok=True)
        # Tests in other processes and threads may need it at the same time, and must not load a partly written file.
        part = f"{built}.{threading.get_native_id()}"
        flags = ["-O2", "-Wall", "-Wextra", "-Werror", "-shared", "-fPIC"]
        subprocess.run(["cc", *flags, "-o", part, source, "-ldl", "-lpthread"], check=True)
        os.replace(part, built)
    return built
