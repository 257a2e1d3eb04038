#!/usr/bin/env bash
# A pair with the files of 0.6.0 upgrades without a question, and fails over once "dunlin init --force" has repaired
# them. The arguments are those of hosts.sh, and the package to upgrade from.
. Tests/Package/hosts.sh
old_package=$4

# install_old_site HOST: gives the host the old package, and the files that "init" or "join" of 0.6.0 wrote.
install_old_site() {
    cp "$old_package" "$folder/$1/root/old.deb"
    cp -r "Tests/EndToEndTests/samples/released_sites/0.6.0/$1" "$folder/$1/root/sample"
    install_package "$1" /old.deb
    on "$1" bash -e <<'END'
systemctl stop dunlin
find /var/lib/dunlin -mindepth 1 -delete
cd /sample
install -g dunlin -m 600 ca.key dunlin.env /etc/dunlin
install -g dunlin -m 640 dunlin.yaml server.key server.pem uplink-password /etc/dunlin
install -g dunlin -m 644 ca.pem /etc/dunlin
install -o dunlin -g dunlin -m 600 cluster.keys /var/lib/dunlin
# The sample was recorded without the package, which has another path for the program.
sed 's#/usr/local/bin/node#/usr/bin/dunlin#' keepalived.conf >/etc/keepalived/keepalived.conf
install -D -m 644 /usr/share/doc/dunlin/examples/gateway/keepalived.service.conf \
    /etc/systemd/system/keepalived.service.d/dunlin.conf
systemctl daemon-reload
systemctl start dunlin keepalived
END
}

checksums() { on "$1" sh -c 'sha256sum /etc/dunlin/* /etc/keepalived/keepalived.conf'; }
node_process() { on "$1" systemctl show --property MainPID --value dunlin; }

boot_pair
install_old_site gw1
install_old_site gw2
add_device

for host in gw1 gw2; do
    queue_message "before the upgrade of $host"
    files=$(checksums $host) process=$(node_process $host)
    install_package $host /dunlin.deb
    [ "$(checksums $host)" = "$files" ] || fail "the upgrade has changed the files of $host"
    [ "$(node_process $host)" != "$process" ] || fail "the upgrade has not restarted the node of $host"
done
for host in gw1 gw2; do
    queue_message "before the repair of $host"
    on $host dunlin init --force </dev/null
done
expect_failovers
