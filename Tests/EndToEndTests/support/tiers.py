"""Assigns individual cases of a parametrized test to a tier."""

from collections import Counter

import pytest


def full_only(*values: object) -> object:
    """A parameter set that only `scripts/test --full` runs."""
    return pytest.param(*values, marks=pytest.mark.full)


def default_tier(items: list[pytest.Item]) -> list[pytest.Item]:
    """Omits the tests marked `full`, and samples the remaining cases of each test marked `matrix`."""
    selected = []
    seen: Counter[str] = Counter()
    for item in items:
        if item.get_closest_marker("full"):
            continue
        test = item.nodeid.partition("[")[0]
        matrix = item.get_closest_marker("matrix")
        if matrix is None or seen[test] % matrix.kwargs["every"] == 0:
            selected.append(item)
        seen[test] += 1
    return selected
