"""Reads data directories. The tables of a running or killed node lack the changes that are still in its change log."""

import shutil
import sqlite3
import tempfile
from contextlib import closing
from pathlib import Path
from typing import Any

from support.members import command

CHANGE_LOG: str = "dunlin.changes"
FORMAT: int = 4


def _query(directory: str, query: str) -> list[Any]:
    with closing(sqlite3.connect(f"{directory}/dunlin.db")) as database:
        return database.execute(query).fetchall()


def stored_rows(data: Path, query: str) -> list[Any]:
    """Queries a backup, which includes the change log but omits wills and QoS 2 receipts."""
    with tempfile.TemporaryDirectory() as directory:
        done = command("backup", f"{directory}/backup", "--data", str(data))
        assert done.returncode == 0, done.stderr
        return _query(f"{directory}/backup", query)


def applied_rows(data: Path, query: str) -> list[Any]:
    """Queries only the tables, in a copy so that SQLite changes nothing. The node must not be running."""
    with tempfile.TemporaryDirectory() as directory:
        for name in ("dunlin.db", "dunlin.db-wal"):
            if (data / name).exists():
                shutil.copyfile(data / name, f"{directory}/{name}")
        return _query(directory, query)


def database_format(data: Path) -> int:
    return applied_rows(data, "PRAGMA user_version")[0][0]
