"""A wall clock that is wrong, or is set while a node runs."""

import pathlib
import struct

from support.preloaded import library

DAY = 86_400


class WallClock:
    """What a node that is started with `environment` takes for the time of day."""

    def __init__(self, directory: pathlib.Path, name: str, ahead: int = 0) -> None:
        self._path = directory / f"{name}.clock"
        self._path.write_bytes(struct.pack("=q", ahead))
        self.environment = {"LD_PRELOAD": str(library("wallclock")), "WALL_CLOCK_OFFSET": str(self._path)}

    def set(self, ahead: int) -> None:
        """Moves it to so many seconds ahead of the true time."""
        with open(self._path, "r+b", buffering=0) as file:
            file.write(struct.pack("=q", ahead))
