"""The end-to-end tests are grouped by subject, and share code only through the package `support`."""

import re
from pathlib import Path

TESTS = Path(__file__).resolve().parents[1] / "EndToEndTests"


def test_every_test_file_is_in_the_folder_of_a_subject():
    folders = {path.parent for path in TESTS.rglob("test_*.py")}
    assert folders and not folders & {TESTS, TESTS / "support"}


def test_no_file_imports_a_test_file():
    imports = re.compile(r"^ *(?:from|import) [\w., ]*\b(?:test_\w+|conftest)\b", re.MULTILINE)
    assert [path.name for path in TESTS.rglob("*.py") if imports.search(path.read_text())] == []
