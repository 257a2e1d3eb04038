"""A host on which the systemd service is installed as documented."""

import re
import shutil
import subprocess

import pytest

from support.dunlin import BINARY, ENVIRONMENT, PATIENCE, ROOT, require
from support.network import namespaces_possible

# A mount namespace redirects writes to these folders. It lasts until standard input closes.
SETUP = """
mount -t tmpfs tmpfs "$1"
for folder in etc usr/local var/lib var/log; do
    mkdir -p "$1/$folder/upper" "$1/$folder/work"
    mount -t overlay -o "lowerdir=/$folder,upperdir=$1/$folder/upper,workdir=$1/$folder/work" overlay "/$folder"
done
echo ready
read -r _
"""

# A fake systemctl, because systemd is not running. Like systemd, it creates the state directory at the first start.
SYSTEMCTL = """#!/bin/sh
echo "$*" >>"$0.log"
[ "$*" != "enable --now dunlin" ] || install -d -o dunlin -g dunlin -m 700 /var/lib/dunlin
"""


class Machine:
    """A private view of this machine that a test may change freely. `network` is the command prefix that selects the
    network namespace. By default, each command gets a new one.
    """

    patience = PATIENCE

    def __init__(self, folder, network=("unshare", "--net")):
        self._network = network
        self._root = folder / "repository"
        (self._root / ".build/release").mkdir(parents=True)
        (self._root / ".build/release/node").symlink_to(BINARY)
        (self._root / "deploy").symlink_to(ROOT / "deploy")
        (folder / "upper").mkdir()
        (folder / "bin").mkdir()
        self._systemctl = folder / "bin/systemctl"
        self._systemctl.write_text(SYSTEMCTL)
        self._systemctl.chmod(0o755)
        self._keeper = subprocess.Popen(
            ["unshare", "--mount", "sh", "-eu", "-c", SETUP, "sh", folder / "upper"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        self.prefix = ["nsenter", f"--target={self._keeper.pid}", "--mount", "--"]
        self.is_ready = self._keeper.stdout.readline() == "ready\n"

    def attempt(self, script, typed=""):
        """Runs commands in the repository's root, as root."""
        path = f"{self._systemctl.parent}:/usr/local/bin:$PATH"
        # `dunlin config --check` tries the standard ports, which are all free in a new network namespace.
        words = [*self.prefix, *self._network, "sh", "-eu", "-c", f'cd "{self._root}"\nPATH="{path}"\n{script}']
        return subprocess.run(
            words, input=typed, capture_output=True, text=True, timeout=self.patience, env=ENVIRONMENT
        )

    def run(self, script, typed=""):
        done = self.attempt(script, typed)
        assert done.returncode == 0, f"{script}\n{done.stdout}{done.stderr}"
        return done.stdout

    def asked_of_systemd(self):
        return (self._systemctl.parent / "systemctl.log").read_text().splitlines()

    def variables(self):
        """The environment with which systemd would start the node."""
        unit = self.run("cat /etc/systemd/system/dunlin.service")
        settings = self.run("cat /etc/dunlin/dunlin.env")
        pairs = re.findall(r"^Environment=(\w+)=(.*)$", unit, re.MULTILINE)
        return dict(pairs + re.findall(r"^(\w+)=(.*)$", settings, re.MULTILINE))

    def stop(self):
        self._keeper.communicate(timeout=PATIENCE)


@pytest.fixture
def machine(tmp_path):
    require(namespaces_possible(), "mounts need root")
    require(shutil.which("systemd-sysusers"), "no systemd on this machine")
    machine = Machine(tmp_path)
    try:
        require(machine.is_ready, "nothing can be mounted here")
        yield machine
    finally:
        machine.stop()


def documented_steps():
    """The manual's command blocks for installing, for setting up, and for checking and restarting."""
    section = (
        (ROOT / "docs/operations/installation.md")
        .read_text()
        .partition("\n## systemd service\n")[2]
        .partition("\n## ")[0]
    )
    manual = (ROOT / "docs/reference/setup.md").read_text().partition("\n## Password file and key file\n")[2]
    install, check, settings, *_ = re.findall(r"^```sh\n(.*?)^```", section + manual, re.MULTILINE | re.DOTALL)
    return install, settings, check
