"""Reads the names that are listed in the documentation's tables."""

import re
from collections.abc import Mapping
from typing import Any

from support.dunlin import ROOT


def section(page: str, heading: str) -> str:
    """The text from a second-level heading to the next one."""
    return (ROOT / "docs" / page).read_text().partition(f"\n## {heading}\n")[2].partition("\n## ")[0]


def names(text: str, column: str) -> set[str]:
    """The code spans in every table column with this heading."""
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
    """The fields of a response and its list items, as the tables spell them. `node` is documented only once."""
    return set(answer) - {"node"} | {f"{items}[].{field}" for item in answer[items] for field in item}
