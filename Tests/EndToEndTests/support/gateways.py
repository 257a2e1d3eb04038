"""Gateway hosts with the installed service and keepalived."""

import contextlib
import json
import os
import re
import signal
import subprocess

import yaml

from support.directory_support import KEY
from support.documentation import section
from support.dunlin import Node, until
from support.initial_settings import initial_settings
from support.service import Machine, documented_steps

# Gives the simulated host its own /run.
OWN_RUN = """
mkdir -p "$1/run/netns"
mount --rbind /run/netns "$1/run/netns"
mount --rbind "$1/run" /run
"""

HANG_ONCE = r"""
mount -t tmpfs tmpfs /mnt
cp "$1" /mnt
install -o dunlin /dev/null /mnt/hangs
cat >/mnt/wrapper <<END
#!/bin/sh
if rm /mnt/hangs 2>/dev/null; then exec sleep 60; fi
/mnt/${1##*/} "\$@" && touch /mnt/again
END
chmod 755 /mnt/wrapper
mount --bind /mnt/wrapper "$1"
"""


class Pair:
    """The pair as clients see it, at the virtual address."""

    name = "the pair"
    address = "10.89.0.100"
    mqtt = (address, 1883)


class Service(Node):
    """A node as systemd runs it: as its own user, with a runtime directory that exists only while the process does."""

    def __init__(self, gateway, folder):
        as_service = ["setpriv", "--reuid=dunlin", "--regid=dunlin", "--init-groups"]
        super().__init__(
            folder,
            gateway.name,
            gateway.host.address,
            # The control socket is at its default path.
            environment=gateway.variables() | {"DUNLIN_CONTROL_SOCKET": ""},
            prefix=[*gateway.prefix, *gateway.host.prefix, *as_service],
        )
        self._gateway = gateway

    def command(self):
        # All simulated hosts have the same host name.
        return [*self.prefix, "/usr/local/bin/dunlin", "--name", self.name]

    def start(self):
        self._gateway.run("install -d -o dunlin -g dunlin -m 700 /run/dunlin")
        return super().start()

    def kill(self):
        super().kill()
        self._gateway.run("rm -rf /run/dunlin")


class Gateway(Machine):
    def __init__(self, folder, name, host):
        folder.mkdir()
        super().__init__(folder, host.prefix)
        self.name = name
        self.host = host
        self.node = None
        self._folder = folder
        self._keepalived = None
        self._log_path = folder / "keepalived.log"

    def set_up(self, first, second):
        subprocess.run([*self.prefix, "sh", "-euc", OWN_RUN, "sh", self._folder / "upper"], check=True)
        self.run(documented_steps()[0])
        steps = section("reference/setup.md", "Virtual address")
        install, restart = re.findall(r"^```sh\n(.*?)^```", steps, re.MULTILINE | re.DOTALL)
        # The package is already installed.
        self.run(install.replace("apt-get install", "true"))
        other = second if self.host is first else first
        addresses = {"192.168.1.10": Pair.address, "192.168.1.11": first.address, "192.168.1.12": second.address}
        self.run(f"sed -i '{'; '.join(f's/{old}/{new}/' for old, new in addresses.items())}' /etc/dunlin/dunlin.env")
        changes = f"s/=192.168.1.10$/={Pair.address}/; s/=192.168.1.12$/={other.address}/"
        self.run(f"sed -i '{changes}' /etc/keepalived/keepalived.conf")
        self._add_initial_settings()
        self.run(restart)
        assert self.asked_of_systemd()[-1] == "restart dunlin keepalived"
        self.node = Service(self, self._folder)

    def _add_initial_settings(self):
        settings = initial_settings() | {"cluster-key-file": "/var/lib/dunlin/cluster.keys", "anonymous": "private"}
        self.run(f"install -o dunlin -m 600 /dev/stdin {settings['cluster-key-file']}", f"{KEY}\n")
        self.run("install -m 644 /dev/stdin /etc/dunlin/dunlin.yaml", yaml.safe_dump(settings))
        self.run("echo DUNLIN_CONFIG=/etc/dunlin/dunlin.yaml >>/etc/dunlin/dunlin.env")

    def admit_anonymous_clients(self):
        self.run("dunlin role set anonymous --read '#' --write '#'")

    def start(self):
        self.start_keepalived()
        self.node.start()

    def start_keepalived(self):
        words = [*self.prefix, *self.host.prefix, "keepalived", "--dont-fork", "--log-console", "--log-detail"]
        with open(self._log_path, "wb") as log:
            self._keepalived = subprocess.Popen(words, stdout=log, stderr=log, start_new_session=True)

    def power_off(self):
        """Kills all of the host's processes at once, without notice to any peer."""
        self.node.process.kill()
        words = ["ip", "netns", "pids", self.host.prefix[-1]]
        for process in subprocess.run(words, capture_output=True, text=True, check=True).stdout.split():
            with contextlib.suppress(ProcessLookupError):
                os.kill(int(process), signal.SIGKILL)
        self._keepalived.wait()
        self.node.kill()
        # Remove the state that a reboot would clear.
        self.run(f"rm /run/*.pid; ip address flush to {Pair.address} dev eth0")

    def has_address(self):
        return Pair.address in self.run("ip -4 address show dev eth0")

    def is_whole(self):
        """Whether the node is ready and has an in-sync replica."""
        if self.attempt("dunlin status --ready").returncode != 0:
            return False
        return any(backup["in_step"] for backup in json.loads(self.run("dunlin status --json"))["replicas"]["backups"])

    def wait_for_priority(self, priority):
        """Waits until keepalived gives the node this priority."""
        pattern = r"Changing effective priority from \d+ to (\d+)"
        until(
            lambda: re.findall(pattern, self._log_path.read_text())[-1:] == [str(priority)],
            f"the priority of {self.name} is {priority}; its log:\n{self._log_path.read_text()}",
        )

    def hang_once(self, program):
        """Makes keepalived's next run of the program hang, as on an overloaded host, and waits for the run after it."""
        enter = ["nsenter", f"--target={self._keepalived.pid}", "--mount", "sh", "-euc"]
        subprocess.run([*enter, HANG_ONCE, "sh", program], check=True)
        until(lambda: subprocess.run([*enter, "[ -e /mnt/again ]"]).returncode == 0, f"{program} is run again")
        subprocess.run([*enter, f"umount --lazy {program} /mnt"], check=True)

    @contextlib.contextmanager
    def failing(self, program):
        """Makes keepalived's runs of the program fail."""
        enter = ["nsenter", f"--target={self._keepalived.pid}", "--mount"]
        subprocess.run([*enter, "mount", "--bind", "/bin/false", program], check=True)
        yield
        subprocess.run([*enter, "umount", "--lazy", program], check=True)

    def log(self):
        return self._log_path.read_text()

    def wait_for_log(self, text, start):
        until(lambda: text in self.log()[start:], f"keepalived on {self.name} logs '{text}'")

    def stop(self):
        if self._keepalived:
            self.power_off()
        super().stop()
