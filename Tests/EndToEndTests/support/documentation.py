"""What the tables of the documentation name."""

import re
from collections.abc import Mapping
from typing import Any

from support.dunlin import ROOT


def section(page: str, heading: str) -> str:
    """From a heading of the second level to the next one."""
    return (ROOT / "docs" / page).read_text().partition(f"\n## {heading}\n")[2].partition("\n## ")[0]


def names(text: str, column: str) -> set[str]:
    """What stands as code in the columns of this name, in all tables of a text."""
    found: list[str] = []
    headings: list[str] = []
    for line in text.splitlines():
        if not line.startswith("|"):
            headings = []
            continue
        cells = [cell.strip() for cell in line.strip("|").split("|")]
        if not headings:
            headings = cells
        elif column in headings:
            found += re.findall(r"`([^`]+)`", cells[headings.index(column)])
    assert len(found) == len(set(found)), f"each is named once: {sorted(found)}"
    return set(found)


def fields(answer: Mapping[str, Any], items: str) -> set[str]:
    """What an answer has, and each item of its list, as tables name it. `node` is described once for all answers."""
    return set(answer) - {"node"} | {f"{items}[].{field}" for item in answer[items] for field in item}
