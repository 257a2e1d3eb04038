#!/usr/bin/env bash
# Installs, upgrades and removes the package in a bare system. Without systemd, the node is started as its unit says.
# shellcheck source=Tests/Package/common.sh
. /common.sh
unit=/lib/systemd/system/dunlin.service
enabled=/etc/systemd/system/multi-user.target.wants/dunlin.service
export DEBIAN_FRONTEND=noninteractive
mkfifo /ready

of_unit() { sed -n "s/^$1=//p" $unit; }

# start [VARIABLE=VALUE...]
start() {
    install -d -o dunlin -g dunlin -m 700 "/run/$(of_unit RuntimeDirectory)" "/var/log/$(of_unit LogsDirectory)"
    mapfile -t variables < <(of_unit Environment)
    env "${variables[@]}" "$@" setpriv --reuid "$(of_unit User)" --regid "$(of_unit Group)" --init-groups \
        "$(of_unit ExecStart)" >/ready &
    read -r -t 30 word _ </ready
    [ "$word" = ready ]
}

stop() {
    kill $!
    wait $!
}

apt-get install -qq -y --no-install-recommends ./dunlin.deb
[ -L $enabled ]
start
dunlin pub -h 127.0.0.1 -t plant/state -m kept -r -q 1
echo "The first message is acknowledged after $SECONDS s."
[ $SECONDS -le 60 ]
bash -c '. /usr/share/bash-completion/completions/dunlin && complete -p dunlin'
zgrep -c 'mqtt\\-port' /usr/share/man/man8/dunlin.8.gz
for component in 'Swift runtime' swift-nio/NOTICE CNIOLLHTTP BoringSSL jwt-kit libsqlite3 libyaml libzstd; do
    grep -q "^======== .*$component" /usr/share/doc/dunlin/third-party-licenses
done
grep -q '^swift-nio 2\.' /usr/share/doc/dunlin/dependencies

apt-get install -qq -y --no-install-recommends keepalived logrotate >/dev/null
bash /gateway.sh $!

echo DUNLIN_NAME=mine >>/etc/dunlin/dunlin.env
# The running node's ports and data are no conflict.
dunlin config --check >/settings
grep -qE '^name +mine ' /settings
dpkg-deb --raw-extract dunlin.deb next
sed -i 's/^Version: .*/&.1/' next/DEBIAN/control
echo '# A changed sample causes no question.' >>next/usr/share/dunlin/dunlin.env
[ ! -e next/etc/dunlin/dunlin.env ]
dpkg-deb -Znone --build next
sed -i 's#/usr/bin/dunlin#/usr/local/bin/node#' /etc/keepalived/keepalived.conf
apt-get install -qq -y --no-install-recommends ./next.deb 2>&1 | tee /upgrade.log
grep -q 'warning: keepalived does not check' /upgrade.log
stop
log=/var/log/dunlin/dunlin.log
start DUNLIN_LOG_FILE=$log
[ "$(dunlin sub -h 127.0.0.1 -t plant/state -C 1 -W 10)" = kept ]

# This systemctl reports the service as active, and reloads it as the unit does.
cat >/usr/bin/systemctl <<END
#!/bin/sh
[ "\$*" != "reload dunlin.service" ] || kill -HUP $!
END
chmod +x /usr/bin/systemctl
logrotate --force /etc/logrotate.d/dunlin
rm /usr/bin/systemctl
timeout 30 sh -c "until ls -l /proc/$!/fd | grep -q '$log\$'; do sleep 0.2; done"
stop
[ -s $log.1 ]
[ -s $log ]
echo "The node writes to a new log file after rotation."

apt-get remove -qq -y dunlin
[ ! -e /usr/bin/dunlin ]
grep -q mine /etc/dunlin/dunlin.env
apt-get purge -qq -y dunlin
[ ! -e /etc/dunlin ]
[ ! -e /etc/logrotate.d/dunlin ]
[ ! -L $enabled ]
[ -s /var/lib/dunlin/dunlin.db ]
