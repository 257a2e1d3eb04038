# shellcheck shell=bash
# Functions shared by the package's tests. Sourced, not run.
set -Eeuo pipefail
trap 'echo "failed in ${BASH_SOURCE[0]##*/}, line $LINENO: $BASH_COMMAND" >&2' ERR

fail() {
    echo "failed: $*" >&2
    exit 1
}

# wait_until DESCRIPTION COMMAND...: repeats the command until it succeeds. The limit is far below the keep alive of the
# tests' idle clients.
wait_until() {
    local deadline=$((SECONDS + 60))
    until "${@:2}"; do
        [ $SECONDS -lt $deadline ] || fail "timed out waiting until $1"
        sleep 0.5
    done
    echo "[$SECONDS s] $1"
}

# mount_copy ROOT FOLDER: mounts a writable copy of a root file system at FOLDER/root. Its changes are kept in memory,
# because an overlay cannot store them on another overlay, such as a container's file system.
mount_copy() {
    mkdir -p "$2"
    mount -t tmpfs tmpfs "$2"
    mkdir -m 755 "$2"/{root,changes,work}
    mount -t overlay overlay -o "lowerdir=$1,upperdir=$2/changes,workdir=$2/work" "$2/root"
}

# expect_no_warnings LOG: fails if keepalived complains about its settings or scripts, or systemd about its unit.
# keepalived logs most complaints as mere information, so only their wording identifies them.
expect_no_warnings() {
    local complaints='warning|security|secure|unsafe|disabl|ignor|unknown|invalid|deprecated|cannot|unable|not found'
    complaints+='|script path|\bline [0-9]+|\.conf:'
    grep -q 'Entering [A-Z]* STATE' <<<"$1" || fail "keepalived's log is incomplete"
    if grep -iE "$complaints" <<<"$1"; then fail "keepalived's log has the warnings above"; fi
}
