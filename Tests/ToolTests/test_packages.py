"""How the scripts install packages, tried with an apt that has a private root and installs nothing."""

import fcntl
import hashlib
import os
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
FOLDERS = "etc/apt/preferences.d var/lib/apt/lists/partial var/cache/apt/archives/partial var/log/apt dpkg/updates"
PACKAGE = f"""Package: dunlin-sample
Version: 1
Architecture: all
Suggests: only-mentioned
Filename: sample.deb
Size: 1
SHA256: {hashlib.sha256(b"x").hexdigest()}
Description: sample
"""


@pytest.fixture
def start(tmp_path):
    for folder in FOLDERS.split():
        (tmp_path / folder).mkdir(parents=True)
    files = {
        "sample.deb": "x",
        "Packages": PACKAGE,
        "dpkg/status": "",
        "etc/apt/sources.list": f"deb [trusted=yes] file:{tmp_path} ./",
        "installer": f'#!/bin/sh\necho "$@" >>{tmp_path}/calls',
        "apt.conf": f'Dir "{tmp_path}"; Dir::State::status "{tmp_path}/dpkg/status"; APT::Sandbox::User "root";'
        f'Dir::Bin::dpkg "{tmp_path}/installer"; Dpkg::Use-Pty "0";',
    }
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    (tmp_path / "installer").chmod(0o755)
    environment = os.environ | {"APT_CONFIG": str(tmp_path / "apt.conf")}

    def start(commands):
        script = f'set -euo pipefail; . scripts/lib/common.sh; as_root() {{ "$@"; }}; {commands}'
        return subprocess.Popen(["bash", "-c", script], cwd=ROOT, env=environment, stdout=subprocess.PIPE, text=True)

    return start


@pytest.mark.parametrize("lock", ["dpkg/lock-frontend", "var/lib/apt/lists/lock"])
def test_an_installation_waits_for_another_package_manager(start, tmp_path, lock):
    with open(tmp_path / lock, "w") as held:
        fcntl.lockf(held, fcntl.LOCK_EX)
        script = start("require_packages dunlin-sample")
        assert any("Waiting for another package manager" in line for line in script.stdout)
    script.communicate()
    assert script.returncode == 0 and "--unpack" in (tmp_path / "calls").read_text()


@pytest.mark.parametrize("package, status", [("dunlin-sample", 0), ("only-mentioned", 1)])
def test_only_a_package_that_can_be_installed_is_offered(start, package, status):
    with start(f"offered {package}") as script:
        assert script.wait() == status
