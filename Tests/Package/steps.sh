#!/usr/bin/env bash
# What scripts/test-package does in the bare system. There is no systemd, so the node is started as its unit says.
set -Eeuo pipefail
trap 'echo "failed: $BASH_COMMAND" >&2' ERR
unit=/lib/systemd/system/dunlin.service
enabled=/etc/systemd/system/multi-user.target.wants/dunlin.service
mkfifo /ready

of_unit() { sed -n "s/^$1=//p" $unit; }

start() {
    env "$(of_unit Environment)" setpriv --reuid "$(of_unit User)" --regid "$(of_unit Group)" --init-groups \
        "$(of_unit ExecStart)" >/ready &
    read -r -t 30 word _ </ready
    [ "$word" = ready ]
}

stop() {
    kill $!
    wait $!
}

apt-get install -qq -y ./dunlin.deb
[ -L $enabled ]
start
dunlin pub -h 127.0.0.1 -t plant/state -m kept -r -q 1
echo "The first message is acknowledged after $SECONDS s."
[ $SECONDS -le 60 ]
bash -c '. /usr/share/bash-completion/completions/dunlin && complete -p dunlin'
zgrep -c 'mqtt\\-port' /usr/share/man/man8/dunlin.8.gz

echo DUNLIN_NAME=mine >>/etc/dunlin/dunlin.env
dpkg-deb --raw-extract dunlin.deb next
sed -i 's/^Version: .*/&.1/' next/DEBIAN/control
dpkg-deb -Znone --build next
apt-get install -qq -y ./next.deb
stop
start
[ "$(dunlin sub -h 127.0.0.1 -t plant/state -C 1 -W 10)" = kept ]
stop

apt-get remove -qq -y dunlin
[ ! -e /usr/bin/dunlin ]
grep -q mine /etc/dunlin/dunlin.env
apt-get purge -qq -y dunlin
[ ! -e /etc/dunlin ]
[ ! -L $enabled ]
[ -s /var/lib/dunlin/dunlin.db ]
echo "The package is fine."
