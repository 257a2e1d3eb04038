"""The built programs of Examples."""

from support.dunlin import ROOT, require

PROGRAMS = ROOT / ".build/example-programs"


def program(name, *arguments):
    path = PROGRAMS / name
    require(path.exists(), f"no program {path}: build it with scripts/examples")
    # Without line buffering, the program would write to a pipe only after several kilobytes.
    return ["stdbuf", "-oL", str(path), *arguments]
