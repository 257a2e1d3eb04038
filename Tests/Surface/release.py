"""Records the documented surface of this build. Run `python Tests/Surface/release.py` once per release."""

import sys
from pathlib import Path

import encoded_names
from build import surface_of_this_build
from program import ROOT
from surface import RELEASED, Surface, compare, documented, format_item, parse

HEADING = "# What the last release's user documentation shows, with its promises. Only release.py changes this file."


def record(surface: Surface, root: Path) -> None:
    """Writes the items that the README, the manual, the examples and the DocC articles below `root` name."""
    manual = [path for path in root.glob("docs/**/*.md") if "internals" not in path.parts]
    paths = [root / "README.md", *manual, *root.glob("Examples/Sources/*/*"), *root.glob("Sources/**/*.docc/**/*.md")]
    shown = documented(surface, "\n".join(path.read_text() for path in paths))
    RELEASED.write_text("\n".join([HEADING, *(format_item(*item) for item in sorted(shown.items()))]) + "\n")


def main() -> int:
    current = surface_of_this_build()
    names = encoded_names.in_sources(ROOT / "Sources")
    problems = compare(parse(RELEASED.read_text()), current, (ROOT / "CHANGELOG.md").read_text())
    problems += encoded_names.compare(encoded_names.parse(encoded_names.RECORD.read_text()), names)
    if problems:
        print(*problems, "Nothing is written: this build breaks the last release.", sep="\n", file=sys.stderr)
        return 1
    record(current, ROOT)
    encoded_names.RECORD.write_text(encoded_names.format_record(names))
    return 0


if __name__ == "__main__":
    sys.exit(main())
