# shellcheck shell=bash
# Two gateways, gw1 and gw2, that boot with systemd in containers. Sourced, not run, by a script whose arguments are an
# empty folder, a root file system and the package. That script's network namespace holds the switch and the clients.
. Tests/Package/common.sh

folder=$1 system=$2 package=$3
virtual_address=10.0.0.100
# The process ID of each running host's systemd.
declare -A systemd_of=()
login=(-h "$virtual_address" -p 8883 --cafile "$folder/ca.pem" -u sensor -P a-device-password -q 1)

# on HOST COMMAND...: runs the command as the host's root.
on() { nsenter --target "${systemd_of[$1]}" --all env -i PATH=/usr/sbin:/usr/bin HOME=/root "${@:2}"; }

print_logs() {
    local host
    for host in "${!systemd_of[@]}"; do on "$host" journalctl -u dunlin -u keepalived -n 60 --no-pager; done
}
trap '[ $? = 0 ] || print_logs' EXIT

# start_container HOST: systemd needs a control group of its own, in each hierarchy that it might use.
start_container() {
    local hierarchy group parent=${folder%/*}
    for hierarchy in /sys/fs/cgroup{,/unified,/systemd}; do
        [ -e "$hierarchy/cgroup.procs" ] || continue
        group=$hierarchy/${parent##*/}-${folder##*/}-$1
        mkdir "$group"
        echo 0 >"$group/cgroup.procs"
    done
    # keepalived's script changes the ARP settings in /proc/sys/net.
    SYSTEMD_NSPAWN_API_VFS_WRITABLE=network exec systemd-nspawn --quiet --boot --directory "$folder/$1/root" \
        --machine "$1" --register=no --keep-unit --console=passive --resolv-conf=off --timezone=off --link-journal=no \
        --capability=CAP_NET_ADMIN --network-namespace-path="/run/netns/$1" >/dev/null
}

has_booted() { [[ $(on "$1" systemctl is-system-running 2>&1) =~ ^(running|degraded)$ ]]; }

# boot HOST ADDRESS: the host's port on the switch is named after it.
boot() {
    local root=$folder/$1/root
    mount_copy "$system" "$folder/$1"
    cp "$package" "$root/dunlin.deb"
    echo "$1" >"$root/etc/hostname"
    : >"$root/etc/machine-id"
    : >"$root/etc/resolv.conf"
    systemctl --quiet --root "$root" mask timers.target console-getty.service
    ip netns add "$1"
    ip link add "$1" type veth peer name eth0 netns "$1"
    ip link set "$1" master switch up
    ip -n "$1" address add "$2/24" dev eth0
    ip -n "$1" link set eth0 up
    start_container "$1" &
    wait_until "$1 runs systemd" pgrep -x -P $! systemd
    systemd_of[$1]=$(pgrep -x -P $! systemd)
    wait_until "$1 has booted" has_booted "$1"
}

boot_pair() {
    mount -t tmpfs tmpfs /run
    ip link set lo up
    ip link add switch address 02:00:00:00:00:01 type bridge
    ip address add 10.0.0.250/24 dev switch
    ip link set switch up
    boot gw1 10.0.0.1
    boot gw2 10.0.0.2
}

cut_power() {
    ip link set "$1" down
    kill -KILL "${systemd_of[$1]}"
    unset "systemd_of[$1]"
}

# install_package HOST FILE: there is no input, so a question from dpkg makes this fail.
install_package() { on "$1" apt-get install -qq -y --no-install-recommends -o Dpkg::Use-Pty=0 "$2" </dev/null; }

holds_address() { [[ $(ip -n "$1" address show dev eth0) == *" $virtual_address/"* ]]; }
is_only_holder() { holds_address "$1" && ! holds_address "$2"; }
has_replica() { [[ $(on "$1" dunlin status --json) =~ \"in_step\"\ *:\ *true ]]; }
is_pair_ready() { has_replica gw1 && has_replica gw2 && { is_only_holder gw1 gw2 || is_only_holder gw2 gw1; }; }

# Creates the clients' user, and a persistent session whose client stays offline until the end of the test.
add_device() {
    wait_until "the pair is ready" is_pair_ready
    on gw1 dunlin role set devices --read 'plant/#' --write 'plant/#'
    on gw1 dunlin user add sensor --role devices <<<a-device-password
    on gw1 cat /etc/dunlin/ca.pem >"$folder/ca.pem"
    wait_until "the logger has subscribed" mosquitto_sub "${login[@]}" -c -i logger -t plant/log -E -W 10
}

# queue_message TEXT: leaves an acknowledged message for the offline client.
queue_message() {
    wait_until "the pair is ready" is_pair_ready
    timeout 30 mosquitto_pub "${login[@]}" -t plant/log -m "$1"
    echo "$1" >>"$folder/acknowledged"
}

# Connects a client that sends nothing for ten minutes, and sets `idle_address` to its end of the connection.
connect_idle_client() {
    local output
    output=$(mktemp -p "$folder")
    stdbuf -oL mosquitto_sub "${login[@]}" -d -k 600 -t plant/idle >"$output" 2>&1 &
    wait_until "an idle client has subscribed" grep -q SUBACK "$output"
    idle_address=$(ss -Htnp state established | awk "/pid=$!,/ { print \$3 }")
    [ -n "$idle_address" ]
}

is_idle_client_reset() { [ -z "$(ss -Htn state established src "$idle_address")" ]; }

# check_keepalived_log HOST: checks what has been logged since keepalived was last started.
check_keepalived_log() {
    local invocation
    invocation=$(on "$1" systemctl show --property InvocationID --value keepalived)
    on "$1" journalctl --sync
    expect_no_warnings "$(on "$1" journalctl -o cat _SYSTEMD_INVOCATION_ID="$invocation" + UNIT=keepalived.service)"
}

# Moves the address to gw2 by a network partition, and back by a power failure. Each runs one of keepalived's two
# notification scripts, without which the idle client would notice nothing.
expect_failovers() {
    queue_message "before the partition"
    check_keepalived_log gw1
    check_keepalived_log gw2
    holds_address gw1 || wait_until "gw2 has switched over" on gw2 dunlin switchover --yes
    wait_until "gw1 holds the address" is_only_holder gw1 gw2
    connect_idle_client
    ip link set gw2 nomaster
    wait_until "gw2 has taken the address too" holds_address gw2
    ip link set gw2 master switch
    # With equal priorities, VRRP prefers the host with the higher address.
    wait_until "gw1 has released the address" is_only_holder gw2 gw1
    wait_until "gw1 has reset the idle client" is_idle_client_reset

    queue_message "before the power failure"
    connect_idle_client
    # A node reports its clients to its partner in batches, and only those can be woken.
    sleep 3
    check_keepalived_log gw2
    cut_power gw2
    wait_until "gw1 has taken the address" holds_address gw1
    wait_until "gw1 has woken the idle client" is_idle_client_reset
    mosquitto_sub "${login[@]}" -c -i logger -t plant/log -C "$(wc -l <"$folder/acknowledged")" -W 60 |
        diff "$folder/acknowledged" -
    check_keepalived_log gw1
}
