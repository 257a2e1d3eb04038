"""Runs `scripts/lint` on a temporary tree. New files are checked without being listed anywhere."""

import os
import pathlib
import shutil
import subprocess

import pytest

ROOT = pathlib.Path(__file__).resolve().parents[2]


def needs(tool):
    """Only `scripts/test --full` installs this tool for the tests, so that other runs do not wait for it."""
    is_missing = not shutil.which(tool) and os.environ.get("DUNLIN_FULL") != "1"
    return pytest.mark.skipif(is_missing, reason=f"{tool} is not installed")


@pytest.fixture
def tree(tmp_path):
    """A tree with the lint scripts and their settings, but none of the repository's other files."""
    settings = ("scripts/lint-exempt.txt", "pyproject.toml", ".shellcheckrc", ".eslintrc.json")
    for name in ("scripts/lib/common.sh", "scripts/lint", *settings):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, tmp_path / name)
    requirements = tmp_path / "Tests/EndToEndTests/requirements.txt"
    requirements.parent.mkdir(parents=True)
    shutil.copy(ROOT / "Tests/EndToEndTests/requirements.txt", requirements)
    # Only the tools are shared. With a shared cache, mypy reports the path that another test gave the same module.
    (tmp_path / ".build").mkdir()
    (tmp_path / ".build/venv").symlink_to(ROOT / ".build/venv")
    return tmp_path


def lint(tree, name, text):
    """Adds this file to the tree, and returns the exit status and output of `scripts/lint`."""
    file = tree / name
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(text)
    done = subprocess.run([tree / "scripts/lint"], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    return done.returncode, done.stdout


UNUSED = "import os\n"
UNTYPED = "def double(number):\n    return number * 2\n"
TYPED = "def double(number: int) -> int:\n    return number * 2\n"
WRONG_TYPE = "def double(number: int) -> int:\n    return str(number)\n"
UNQUOTED = 'rm -r "$1"/$2\n'
UNDEFINED = "export const double = (number) => numbr * 2;\n"
OUT_OF_BOUNDS = "int last(void) {\n    int numbers[2] = {1, 2};\n    return numbers[2];\n}\n"
MODERN = """export class Counter {
  #count = 0n;
  #step() { return BigInt(document.body?.childElementCount ?? 1); }
  #add() { this.#count += this.#step(); }
  next() { this.#add(); return this.#count; }
}
"""
WEB = "Sources/Management/CDunlinConsoleAssets/web"


@pytest.mark.parametrize(
    "name, text, finding",
    [
        ("Benchmarks/new.py", UNUSED, "F401"),
        ("Benchmarks/new.py", UNTYPED, "no-untyped-def"),
        ("Benchmarks/new.py", WRONG_TYPE, "return-value"),
        ("Benchmarks/new.py", TYPED.replace("* 2", "*2"), "+    return number * 2"),
        ("Tests/EndToEndTests/new.py", UNTYPED, "no-untyped-def"),
        ("Tests/EndToEndTests/test_new.py", UNUSED, "F401"),
        ("scripts/new", "#!/usr/bin/env python3\n" + UNUSED, "F401"),
        ("scripts/new", "#!/usr/bin/env python3\n" + UNTYPED, "no-untyped-def"),
        ("scripts/new", "#!/bin/sh\n" + UNQUOTED, "SC2086"),
        (".ci/new", "#!/usr/bin/env bash\n" + UNQUOTED, "SC2086"),
        ("deploy/new.sh", "# shellcheck shell=sh\n" + UNQUOTED, "SC2086"),
        pytest.param(f"{WEB}/new.js", UNDEFINED, "no-undef", marks=needs("eslint")),
        pytest.param("Tests/new.mjs", UNDEFINED, "no-undef", marks=needs("eslint")),
        pytest.param("Benchmarks/new.c", OUT_OF_BOUNDS, "arrayIndexOutOfBounds", marks=needs("cppcheck")),
        pytest.param("Benchmarks/new.h", OUT_OF_BOUNDS, "arrayIndexOutOfBounds", marks=needs("cppcheck")),
    ],
)
def test_lint_fails_on_a_new_file_with_a_violation(tree, name, text, finding):
    status, output = lint(tree, name, text)
    assert status == 1, output
    assert finding in output
    assert name in output


def test_lint_passes_new_files_without_violations(tree):
    """This includes two files of the same name in different folders."""
    for folder in ("Benchmarks", "Tests/NewTests"):
        (tree / folder).mkdir(parents=True)
        (tree / folder / "new.py").write_text(TYPED)
    (tree / "Tests/NewTests/test_new.py").write_text(UNTYPED)
    (tree / "scripts/new").write_text('#!/bin/sh\nrm -r "$1"\n')
    status, output = lint(tree, "docs/new", "import os is no Python here\n")
    assert status == 0, output


@needs("eslint")
def test_new_javascript_passes_with_modern_syntax_and_the_globals_of_its_folder(tree):
    (tree / "Tests/new.js").write_text('console.log(require("fs"), process.argv);\n')
    status, output = lint(tree, f"{WEB}/new.js", MODERN)
    assert status == 0, output
    assert "2 JavaScript files" in output


@needs("cppcheck")
def test_a_new_c_file_passes_although_it_includes_an_exempt_header_with_a_fault(tree):
    (tree / "Benchmarks/mqload").mkdir(parents=True)
    (tree / "Benchmarks/mqload/transport.h").write_text(OUT_OF_BOUNDS)
    status, output = lint(tree, "Benchmarks/mqload/new.c", '#include "transport.h"\nint main(void) { return 0; }\n')
    assert status == 0, output
    assert "1 C files" in output


@pytest.mark.parametrize(
    "name, text",
    [
        ("Benchmarks/compare.py", UNUSED + UNTYPED),
        (f"{WEB}/app.js", UNDEFINED),
        ("Benchmarks/sigsuspend.c", OUT_OF_BOUNDS),
    ],
)
def test_lint_skips_an_exempt_file(tree, name, text):
    status, output = lint(tree, name, text)
    assert status == 0, output


def test_every_exempt_javascript_and_c_file_exists():
    names = (ROOT / "scripts/lint-exempt.txt").read_text().splitlines()
    assert [name for name in names if not name.startswith("#") and not (ROOT / name).is_file()] == []


def test_one_lint_run_reports_the_violations_of_all_files(tree):
    (tree / "first.py").write_text(UNUSED)
    (tree / "second.py").write_text(UNTYPED)
    status, output = lint(tree, "third.sh", "# shellcheck shell=sh\n" + UNQUOTED)
    assert status == 1
    assert [finding in output for finding in ("F401", "no-untyped-def", "SC2086")] == [True, True, True], output
