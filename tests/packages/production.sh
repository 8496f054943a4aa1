# shellcheck shell=bash
# Runs the commands of docs/production.md. Machine mN has a network namespace with the address
# 10.0.0.N, and this shell is the administrator's machine. `run` starts it in its own namespaces.
set -Eeuo pipefail
# shellcheck disable=SC2034 # machines.sh reads them.
system="$1" packages="$2" folder="$3" cgroups=("${@:4}")
# shellcheck source=/dev/null
source "$(dirname "$0")/machines.sh"
trap 'echo "${BASH_SOURCE[0]}:$LINENO failed: $BASH_COMMAND" >&2' ERR
trap save_journals EXIT

page="$PWD/docs/production.md"

# ssh root@10.0.0.N COMMAND...
ssh() {
    local machine="m${1##*.}"
    on "$machine" "cd /root && ${*:2}" | tee "$folder/output" || return
    # A successful installation claims that the member serves, unless the last founder is missing.
    if [[ "$*" == *"setup install"* ]] && ! grep -q "it waits for .*m3" "$folder/output"; then
        has "$machine" SubState running
    fi
}

# scp FILE root@10.0.0.N:
scp() {
    local host="${2%:}"
    on "m${host##*.}" "umask 077 && cat >/root/${1##*/}" <"$1"
}

# `status` is retried, because a new member votes and the backup begins a moment after a start.
raft-kv() {
    if [ "$1" = status ]; then
        wait_until "$folder/admin/usr/bin/raft-kv" status >/dev/null || true
    fi
    "$folder/admin/usr/bin/raft-kv" "$@"
}

# commands HEADING: prints the commands of a section of the page, and fails if there are none.
commands() {
    awk -v heading="## $1" '
        /^## / { is_section = $0 == heading }
        /^```/ { is_code = $0 == "```sh"; next }
        is_section && is_code' "$page" | grep .
}

run_section() {
    local script
    script="$(commands "$1")"
    eval "$script"
}

# fails_with TEXT COMMAND...
fails_with() {
    local output
    if output="$(trap - ERR && "${@:2}" 2>&1)" || [[ "$output" != *"$1"* ]]; then
        echo "expected a failure with '$1' of: ${*:2}, but got: $output" >&2
        return 1
    fi
}

as_shop() (
    # shellcheck source=/dev/null
    source raft-kv-cluster/app-shop/client.env
    raft-kv "$@"
)

# has_voters NAMES
has_voters() {
    [ "$(raft-kv member status | awk -F ', ' '$3 ~ /^voter/ { print $2 }' | sort | xargs)" = "$1" ]
}

machines_boot_and_install_the_package() {
    local n
    ip link set lo up
    ip link add switch up type bridge
    ip address add 10.0.0.100/24 dev switch
    mount -t tmpfs tmpfs /run
    mkdir -m 755 "$folder/archive"
    for n in 1 2 3 4; do
        ip netns add "m$n"
        ip link add "port$n" up master switch type veth peer name eth0 netns "m$n"
        ip -n "m$n" address add "10.0.0.$n/24" dev eth0
        ip -n "m$n" link set eth0 up
        ip -n "m$n" link set lo up
        boot "m$n" --network-namespace-path="/run/netns/m$n" --bind="$folder/archive:/mnt/backup"
        on "m$n" 'dpkg --install /packages/new/*.deb'
    done
    dpkg --extract "$packages"/new/*.deb "$folder/admin"
    cd "$folder/admin"
    unset "${!ETCD@}" "${!RAFTKV_@}"
}

wrong_machine_and_unwritable_backup_change_nothing() {
    raft-kv setup cluster other=10.0.0.1 --dir other --backup-url file:///mnt/backup/raft-kv
    scp other/other.bundle root@10.0.0.1:
    scp other/other.bundle root@10.0.0.2:
    fails_with "not an address of this machine" on m2 raft-kv setup install /root/other.bundle
    fails_with "could not write its backup" on m1 raft-kv setup install --new /root/other.bundle
    on m1 '[ ! -e /etc/raft-kv/member ] && [ ! -e /var/lib/raft-kv ]'
    has m1 UnitFileState disabled
    on m1 chown raft-kv /mnt/backup
}

ten_commands_give_a_secure_cluster() {
    [ "$(commands "Three machines" | wc -l)" -le 10 ]
    run_section "Three machines"
    wait_until has_voters "m1 m2 m3"
    as_shop put /shop/greeting hello
    fails_with "permission denied" as_shop user list
    has m1 UnitFileState enabled
    [ "$(on m1 stat --format=%U:%G:%a /etc/raft-kv/member/member.key)" = root:raft-kv:640 ]
    [ -z "$(on m1 find /var/lib/raft-kv ! -user raft-kv)" ]
    raft-kv backup status | grep '^key: *[0-9a-f]\{16\}'
    run_section "Commands and settings on a member"
    fails_with "another cluster" on m1 raft-kv setup install --force /root/other.bundle
}

repetition_and_renewal_restart_nothing() {
    local process
    process="$(property m1 MainPID)"
    run_section "Three machines"
    run_section "Renewing certificates"
    wait_until logged m1 "reloaded TLS files"
    has m1 MainPID "$process"
}

lost_machine_is_replaced() {
    on m3 systemctl stop raft-kv
    ip link set port3 down
    run_section "Adding or replacing a member"
    wait_until has_voters "m1 m2 m4"
    raft-kv status
}

bundle_of_the_replaced_member_is_refused() {
    on m3 rm -r /var/lib/raft-kv /etc/raft-kv/member
    ip link set port3 up
    wait_until on m3 ': </dev/tcp/10.0.0.1/2379'
    fails_with "the bundle is outdated" ssh root@10.0.0.3 raft-kv setup install m3.bundle
    on m3 '[ ! -e /etc/raft-kv/member ] && [ ! -e /var/lib/raft-kv ]'
    has_voters "m1 m2 m4"
}

backup_is_restored() {
    raft-kv backup now
    run_section "Restoring the backup"
    wait_until has_voters "m1 m2 m4"
    [ "$(as_shop get /shop/greeting --print-value-only)" = hello ]
    fails_with "permission denied" as_shop user list
}

installation_without_a_majority_shows_progress_and_fails() {
    local n
    for n in 1 2 4; do
        on "m$n" systemctl stop raft-kv
    done
    fails_with "Waiting for m1: it has no leader" on m1 raft-kv setup install /root/m1.bundle
    ssh root@10.0.0.2 "raft-kv setup install m2.bundle"
}

checks=(
    machines_boot_and_install_the_package
    wrong_machine_and_unwritable_backup_change_nothing
    ten_commands_give_a_secure_cluster
    repetition_and_renewal_restart_nothing
    lost_machine_is_replaced
    bundle_of_the_replaced_member_is_refused
    backup_is_restored
    installation_without_a_majority_shows_progress_and_fails
)
for check in "${checks[@]}"; do
    echo "-- $check (at $SECONDS s)"
    "$check"
done
