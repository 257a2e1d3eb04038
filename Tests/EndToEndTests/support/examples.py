"""The built programs of Examples."""

from support.dunlin import ROOT, require

PROGRAMS = ROOT / ".build/example-programs"


def program(name, *arguments):
    path = PROGRAMS / name
    require(path.exists(), f"no program {path}: build it with scripts/examples")
    # Into a pipe it would write nothing before some kilobytes are there.
    return ["stdbuf", "-oL", str(path), *arguments]
