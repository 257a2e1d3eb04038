"""Hosts for `dunlin init` and `dunlin join`. Only systemd and SSH are simulated."""

import contextlib
import os
import shlex
import shutil
import signal
import subprocess

import pytest

from support.dunlin import require, until
from support.gateways import OWN_RUN
from support.service import Machine, documented_steps

SYSTEMCTL = r"""#!/bin/bash
unit=${!#}
running() { grep -qs '^State:.[^Z]' "/proc/$(cat "/run/$unit.service" 2>/dev/null || echo 0)/status"; }
stop() {
    running && kill "$(cat "/run/$unit.service")"
    while running; do sleep 0.1; done
}
launch() {
    setsid "$@" </dev/null >"/var/log/$unit.out" 2>>"/var/log/$unit.log" &
    echo $! >"/run/$unit.service"
}
start() {
    running && return
    case $unit in
    keepalived) launch keepalived --dont-fork --log-console ;;
    mosquitto)
        install -d -o mosquitto /run/mosquitto
        launch mosquitto -c /etc/mosquitto/mosquitto.conf
        ;;
    dunlin)
        install -d -o dunlin -g dunlin -m 700 /run/dunlin /var/lib/dunlin /var/log/dunlin
        rm -f /var/log/dunlin.out
        launch env -i DUNLIN_DATA=/var/lib/dunlin $(grep -s ^DUNLIN_ /etc/dunlin/dunlin.env) \
            setpriv --reuid=dunlin --regid=dunlin --init-groups /usr/local/bin/dunlin
        until grep -qs ^ready /var/log/dunlin.out; do running || exit 1; sleep 0.1; done
        ;;
    esac
}
[ ! -e "/run/$unit.cannot-$1" ] || exit 1
case "$*" in
is-active*) running ;;
stop* | disable*--now*) stop ;;
restart*) stop; start ;;
start* | enable*--now*) start ;;
esac
"""


class SiteHost(Machine):
    """A host on which the service has just been installed, and runs with its defaults."""

    patience = 120

    def __init__(self, folder, name, host):
        folder.mkdir()
        named = [*host.prefix, "unshare", "--uts", "sh", "-c", 'hostname "$0" && exec "$@"', name]
        super().__init__(folder, named)
        self.host = host
        self._folder = folder
        self._name = name

    def install(self):
        require(self.is_ready, "nothing can be mounted here")
        subprocess.run([*self.prefix, "sh", "-euc", OWN_RUN, "sh", self._folder / "upper"], check=True)
        self._systemctl.write_text(SYSTEMCTL)
        login = shlex.join([*self.prefix, *self._network, "env", "PATH=/usr/local/bin:/usr/bin"])
        scripts = {
            self._folder.parent / f"ssh-{name}": f'exec {login} "$@"' for name in (self._name, self.host.address)
        } | {self._folder / "bin/ssh": f'host=$1; shift; exec "{self._folder.parent}/ssh-$host" "$@"'}
        for path, script in scripts.items():
            path.write_text(f"#!/bin/sh\n{script}\n")
            path.chmod(0o755)
        subprocess.run([*self.prefix, "mount", "-t", "tmpfs", "tmpfs", "/var/backups"], check=True)
        self.run("mkdir -p /run/systemd/system")
        self.run(documented_steps()[0] + "install -m 644 deploy/debian/dunlin.env /etc/dunlin/")

    def has_address(self, address):
        return f" {address}/" in self.run("ip -4 address show dev eth0")

    def destroy(self):
        """Cuts the host's power, as if its disk were lost too."""
        if self._keeper.poll() is not None:
            return
        self.host.ip("link", "set", "eth0", "down")

        def kill():
            found = subprocess.check_output(["ip", "netns", "pids", self.host.prefix[-1]], text=True).split()
            for process in found:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(int(process), signal.SIGKILL)
            return not found

        until(kill, "the host's processes have exited")
        print(self.attempt("tail -n 40 /var/log/dunlin.log /var/log/keepalived.log").stdout)
        self.stop()


@pytest.fixture
def new_host(network, tmp_path):
    """Installs the host with the address 10.0.0.NUMBER."""
    require(shutil.which("systemd-sysusers"), "no systemd on this machine")
    require(shutil.which("keepalived"), "no keepalived on this machine")
    made = []

    def reset(host):
        host.address = f"10.0.0.{host.number}"
        host.ip("address", "flush", "dev", "eth0")
        host.ip("address", "add", f"{host.address}/24", "dev", "eth0")
        host.ip("link", "set", "eth0", "up")
        return host

    def make(number, name=None):
        made.append(SiteHost(tmp_path / f"host{len(made)}", name or f"gw{number}", reset(network.hosts[number - 1])))
        made[-1].install()
        return made[-1]

    for host in network.hosts:
        reset(host)
    yield make
    for machine in made:
        machine.destroy()
