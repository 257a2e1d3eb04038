"""This build has the whole released surface. See "Compatibility" in CONTRIBUTING.md."""

import pytest

from build import surface_of_this_build
from surface import EXCEPTIONS, RELEASED, compare, parse, parse_exceptions

ADVICE = """
Programs, scripts and people rely on what is released. Keep it beside what is new: a function that calls the new one, a
flag that is still taken, a field that is still printed. If it must go, name it in Tests/Surface/exceptions.txt and say
why.
"""


@pytest.fixture(scope="module")
def current():
    return surface_of_this_build()


@pytest.fixture(scope="module")
def released():
    return parse(RELEASED.read_text())


@pytest.fixture(scope="module")
def exceptions():
    return parse_exceptions(EXCEPTIONS.read_text())


def test_nothing_that_is_released_is_gone_or_changed(released, current, exceptions):
    if problems := compare(released, current, exceptions):
        pytest.fail("\n".join(["This build breaks what is released.", *problems, ADVICE]), pytrace=False)


def test_every_exception_names_a_released_or_current_item(released, current, exceptions):
    unknown = exceptions.keys() - released.keys() - current.keys()
    assert unknown == set(), "neither released nor new: take it out of exceptions.txt"
