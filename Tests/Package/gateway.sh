#!/usr/bin/env bash
# Runs keepalived with the packaged gateway files, in the bare system. The argument is the PID of a running node.
# shellcheck source=Tests/Package/common.sh
. /common.sh
trap '[ $? = 0 ] || cat /keepalived.log >&2' EXIT
node=$1
examples=/usr/share/doc/dunlin/examples/gateway
touch /keepalived.log

logged() { wait_until "keepalived has logged '$1'" grep -q "$1" /keepalived.log; }

mapfile -t variables < <(grep '^DUNLIN_' $examples/dunlin.env)
env "${variables[@]}" dunlin config | grep DUNLIN_JOIN

# The sample's interface and network, connected to nothing outside this network namespace.
ip link add eth0 type veth peer name eth1
ip address add 192.168.1.11/24 dev eth0
ip link set eth0 up
ip link set eth1 up

install -m 644 $examples/keepalived.conf /etc/keepalived/
keepalived --dont-fork --log-console --log-detail --vrrp >/keepalived.log 2>&1 &
logged 'VRRP_Script(node) succeeded'
logged 'priority from 50 to 100'
logged 'Entering MASTER STATE'
kill -STOP "$node"
logged 'priority from 100 to 50'
kill -CONT "$node"
kill $!
wait $!
ip link delete eth0
expect_no_warnings "$(cat /keepalived.log)"
echo "keepalived's priority follows the node's readiness."
