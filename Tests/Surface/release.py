"""Adds new items to the records of the released surface. Run `python Tests/Surface/release.py` once per release."""

import sys

import encoded_names
from build import surface_of_this_build
from program import ROOT
from surface import EXCEPTIONS, RELEASED, compare, format_item, parse, parse_exceptions

HEADING = (
    "# What is released, one item a line, with what is promised of it. Written by release.py; nobody else changes it."
)


def main() -> int:
    released = parse(RELEASED.read_text()) if RELEASED.exists() else {}
    current = surface_of_this_build()
    names = encoded_names.in_sources(ROOT / "Sources")
    problems = compare(released, current, parse_exceptions(EXCEPTIONS.read_text()))
    problems += encoded_names.compare(encoded_names.parse(encoded_names.RECORD.read_text()), names)
    if problems:
        print(*problems, "Nothing is written: this build breaks what is released.", sep="\n", file=sys.stderr)
        return 1
    lines = [HEADING, *(format_item(name, promises) for name, promises in current.items())]
    RELEASED.write_text("\n".join(lines) + "\n")
    encoded_names.RECORD.write_text(encoded_names.format_record(names))
    print(f"{len(current)} items are released, {len(current.keys() - released.keys())} of them new")
    return 0


if __name__ == "__main__":
    sys.exit(main())
