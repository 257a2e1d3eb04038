"""A wall clock that is wrong, or is set while a node runs."""

import pathlib
import struct

from support.preloaded import library

DAY = 86_400


class WallClock:
    """The time of day as seen by a node that is started with `environment`."""

    def __init__(self, directory: pathlib.Path, name: str, ahead: int = 0) -> None:
        self._path = directory / f"{name}.clock"
        self._path.write_bytes(struct.pack("=q", ahead))
        self.environment = {"LD_PRELOAD": str(library("wallclock")), "WALL_CLOCK_OFFSET": str(self._path)}

    def set(self, ahead: int) -> None:
        """Sets the clock to `ahead` seconds after the true time."""
        with open(self._path, "r+b", buffering=0) as file:
            file.write(struct.pack("=q", ahead))
