"""This build has the surface of the last release. See "Compatibility" in CONTRIBUTING.md."""

import pytest

from build import surface_of_this_build
from program import ROOT
from surface import RELEASED, compare, parse


def test_the_changelog_names_everything_documented_that_is_gone_or_changed():
    changelog = (ROOT / "CHANGELOG.md").read_text()
    if problems := compare(parse(RELEASED.read_text()), surface_of_this_build(), changelog):
        advice = "Undo this, unless users gain from it. Then give the upgrade step in CHANGELOG.md."
        pytest.fail("\n".join(["This build breaks the last release.", *problems, advice]), pytrace=False)
