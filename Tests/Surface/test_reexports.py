"""A released declaration may move to another module only if its original module re-exports that one."""

import pytest

from surface import compare
from swift_library import FOLDERS, library

TYPE = "public struct Store { public var size: Int }\n"
CONFORMANCE = "extension Store: Sendable {}\n"
EXPORT = "@_exported public import DunlinStorage\n"


def surface_of(sources, **folders):
    for name, text in folders.items():
        folder = FOLDERS.get(f"Dunlin{name}", name)
        (sources / folder).mkdir(parents=True)
        (sources / folder / "File.swift").write_text(text)
    return library(sources)


@pytest.fixture
def released(tmp_path):
    return surface_of(tmp_path / "released", LocalBroker=TYPE + CONFORMANCE)


def test_a_reexported_declaration_keeps_its_name(tmp_path, released):
    assert surface_of(tmp_path, LocalBroker=EXPORT + CONFORMANCE, Storage=TYPE) == released


def test_a_declaration_moved_behind_two_levels_of_reexports_is_unchanged(tmp_path, released):
    indirect = "@_exported public import DunlinAuth\n"
    assert surface_of(tmp_path, LocalBroker=indirect, Auth=EXPORT, Storage=TYPE + CONFORMANCE) == released


@pytest.mark.parametrize(
    "line",
    [
        "",
        "public import DunlinStorage",
        f"// {EXPORT}",
        f"/*\n{EXPORT}*/",
        "@_exported public import struct DunlinStorage.Other",
    ],
)
def test_moving_a_declaration_without_a_reexport_is_a_breaking_change(tmp_path, released, line):
    assert compare(released, surface_of(tmp_path, LocalBroker=line, Storage=TYPE + CONFORMANCE), {})


def test_a_released_module_is_listed_only_under_its_own_name(tmp_path, released):
    umbrella = "@_exported public import LocalBroker\n"
    assert surface_of(tmp_path, Dunlin=umbrella, LocalBroker=TYPE + CONFORMANCE) == released
