"""Assigns individual cases of a parametrized test to a tier."""

import pytest


def full_only(*values: object) -> object:
    """A parameter set that only `scripts/test --full` runs."""
    return pytest.param(*values, marks=pytest.mark.full)
