# shellcheck shell=bash
# The first years of one cluster, by the commands that the manual marks with `<!-- story: NAME -->`.
# Machine mN has a network namespace with the address 10.0.0.N, and its data on a mount of its own.
# This shell is the administrator's machine. `run` starts it in its own namespaces.
set -Eeuo pipefail
# shellcheck disable=SC2034 # machines.sh reads them.
system="$1" packages="$2" folder="$3" cgroups=("${@:4}")
# shellcheck source=/dev/null
source "$(dirname "$0")/machines.sh"
# shellcheck source=/dev/null
source "$(dirname "$0")/application.sh"
trap 'echo "${BASH_SOURCE[0]}:$LINENO failed: $BASH_COMMAND" >&2' ERR
trap save_journals EXIT

docs="$PWD/docs" earlier="${RAFT_KV_FOUNDING_BINARY:-}" program="$folder/admin/usr/bin/raft-kv"
# The machines and the folder that take the place of those in the manual's examples.
primary=(1 2 3) primary_folder=raft-kv-cluster

# ssh root@10.0.0.N COMMAND...
ssh() {
    local machine="m${1##*.}"
    on "$machine" "cd /root && ${*:2}" | tee "$folder/output" || return
    # A successful installation claims that the member serves, unless the last founder is missing.
    if [[ "$*" == *"setup install"* ]] && ! grep -q "it waits for .*3" "$folder/output"; then
        has "$machine" SubState running
    fi
}

# scp FILE root@10.0.0.N:
# scp -r root@10.0.0.N:DIRECTORY DIRECTORY
scp() {
    local host="${2%:*}"
    if [ "$1" = -r ]; then
        cp -rL "$folder/m${host##*.}/${2#*:}" "$3"
    else
        on "m${host##*.}" "umask 077 && cat >/root/${1##*/}" <"$1"
    fi
}

# `status` is retried, because a new member votes and the backup begins a moment after a start.
raft-kv() {
    case "$*" in
        status | "follow status") wait_until "$program" "$@" >/dev/null || true ;;
        "follow promote"* | "follow detach" | "follow restart") set -- "$@" --yes ;;
        "follow relay on") wait_until "$program" follow status >/dev/null ;;
    esac
    "$program" "$@"
}

# commands NAME: prints a marked block for the present primary, and fails if there is none.
commands() {
    echo "$1" >>"$folder/used"
    python3 -B "$docs/../tests/support/blocks.py" "<!-- story: $1 -->" "$docs"/*.md | tr -d '\0' | grep . |
        sed -E "s/in 1 2 3;/in ${primary[*]};/; s/raft-kv-cluster\/m/$primary_folder\/m/; ${2:-}"
}

# step NAME [SED_SCRIPT]
step() {
    local script
    script="$(commands "$@")"
    printf '\n%s\n' "$script"
    eval "$script"
}

administer() {
    # shellcheck source=/dev/null
    source "$1/admin/client.env"
}

# fails_with TEXT COMMAND...
fails_with() {
    local output
    if output="$(trap - ERR && "${@:2}" 2>&1)" || [[ "$output" != *"$1"* ]]; then
        echo "expected a failure with '$1' of: ${*:2}, but got: $output" >&2
        return 1
    fi
}

# needs_operator TEXT: waits until `status` fails for this reason.
needs_operator() {
    wait_until fails_with "$1" "$program" status
}

# has_voters N...
has_voters() {
    [ "$(raft-kv member status | awk -F ', ' '$3 ~ /^voter/ { print $2 }' | sort -V | xargs)" = "${*/#/m}" ]
}

# Checks the state in which each chapter ends.
is_settled() {
    administer "$primary_folder"
    wait_until has_voters "${primary[@]}"
    wait_until "$program" status >/dev/null || "$program" status
    application_works
}

# resolve N...: lets the shared name lead to these machines.
resolve() {
    { echo 127.0.0.1 localhost && printf '10.0.0.%s db.example.com\n' "$@"; } >"$folder/hosts"
}

options_of() {
    options=(--network-namespace-path="/run/netns/$1" --bind="$folder/archive:/mnt/backup")
    options+=(--bind="$folder/$1.disk:/var/lib/raft-kv")
}

add_machine() {
    ip netns add "m$1"
    ip link add "port$1" up master switch type veth peer name eth0 netns "m$1"
    ip -n "m$1" address add "10.0.0.$1/24" dev eth0
    ip -n "m$1" link set eth0 up
    ip -n "m$1" link set lo up
    mkdir "$folder/m$1.disk"
    options_of "m$1"
    boot "m$1" "${options[@]}"
    on "m$1" 'dpkg --install /packages/new/*.deb' >/dev/null
}

machines_boot_and_install_the_package() {
    ip link set lo up
    ip link add switch up type bridge
    ip address add 10.0.0.100/24 dev switch
    mount -t tmpfs tmpfs /run
    mount -t tmpfs tmpfs /mnt
    mkdir -m 755 "$folder/archive" /mnt/backup
    mount --bind "$folder/archive" /mnt/backup
    resolve 1 2 3
    mount --bind "$folder/hosts" /etc/hosts
    for n in 1 2 3; do add_machine "$n"; done
    dpkg --extract "$packages"/new/*.deb "$folder/admin"
    dpkg --extract "$packages"/etcd/etcd-server*.deb "$folder/etcd"
    cd "$folder/admin"
    unset "${!ETCD@}" "${!RAFTKV_@}"
}

wrong_machine_and_unwritable_backup_change_nothing() {
    raft-kv setup cluster other=10.0.0.1 --dir other --backup-url file:///mnt/backup/raft-kv
    scp other/other.bundle root@10.0.0.1:
    scp other/other.bundle root@10.0.0.2:
    fails_with "not an address of this machine" on m2 raft-kv setup install /root/other.bundle
    fails_with "could not write its backup" on m1 raft-kv setup install --new /root/other.bundle
    on m1 '[ ! -e /etc/raft-kv/member ] && [ ! -e /var/lib/raft-kv/member ]'
    has m1 UnitFileState disabled
    on m1 chown raft-kv /mnt/backup
}

ten_commands_give_a_secure_cluster() {
    [ "$(commands cluster | wc -l)" -le 10 ]
    if [ -n "$earlier" ]; then found_with_the_earlier_release; else step cluster; fi
    has m1 UnitFileState enabled
    has m1 ReadWritePaths ""
    [ "$(on m1 stat --format=%U:%G:%a /etc/raft-kv/member/member.key)" = root:raft-kv:640 ]
    [ -z "$(on m1 find /var/lib/raft-kv ! -user raft-kv)" ]
    raft-kv backup status | grep '^key: *[0-9a-f]\{16\}'
    # shellcheck disable=SC2016 # The manual writes the name as code.
    python3 -B "$docs/../tests/support/defaults.py" '`raft-kv setup`' "$program" 10.0.0.1 "$program"
    step on-member
    fails_with "another cluster" on m1 raft-kv setup install --force /root/other.bundle
    local process
    process="$(property m1 MainPID)"
    step cluster
    has m1 MainPID "$process"
}

found_with_the_earlier_release() {
    for n in 1 2 3; do on "m$n" 'cat >/usr/bin/raft-kv' <"$earlier"; done
    program="$earlier" step cluster
    for n in 1 2 3; do on "m$n" 'dpkg --install /packages/new/*.deb'; done
    raft-kv setup renew
    step install
    administer raft-kv-cluster
    step restart
    wait_until raft-kv upgrade finish
}

data_moves_in_from_an_etcd_without_users() {
    local url=http://10.0.0.100:2379 etcd
    "$folder/etcd/usr/bin/etcd" --data-dir="$folder/etcd/data" --listen-client-urls="$url" \
        --advertise-client-urls="$url" >"$folder/etcd.log" 2>&1 &
    etcd=$!
    wait_until env -i "$program" --endpoints="$url" put /secret hidden
    start_reading
    step follow-etcd 's/.*relay on/application_is_confined; &/'
    start_writing
    application_works
    env -i "$program" --endpoints="$url" get --prefix /shop/mark | grep . >/dev/null
    step promote-etcd
    kill "$etcd"
    raft-kv follow stop
    [ "$(raft-kv get /secret --print-value-only)" = hidden ]
}

# fetch APPLICATION PATH
fetch() {
    curl --silent --show-error --fail --noproxy '*' --cacert "$1/ca.crt" --cert "$1/client.crt" \
        --key "$1/client.key" "https://10.0.0.1:2379$2"
}

applications_and_monitoring_connect() {
    step app
    step patroni
    step prometheus
    fetch raft-kv-cluster/app-prometheus /metrics | grep ^raftkv_client_certificate_expiry
    on m1 ls /usr/share/raft-kv/{alerts.yaml,dashboard.json}
    (eval "$(commands console "s|^raft-kv|exec $program|")") >"$folder/console" &
    wait_until grep '^Open ' "$folder/console"
    curl --silent --fail --noproxy '*' --location "$(sed -n 's/^Open //p' "$folder/console")" | grep -i '<title>'
    kill "$!"
}

settings_travel_in_the_bundles() {
    step settings
    step install
    on m1 systemctl restart raft-kv
    needs_operator "--auto-compaction-retention differs"
    wait_until raft-kv member wait m1
    step restart
}

standby_follows() {
    for n in 11 12 13; do add_machine "$n"; done
    step standby
    step install
    step restart
    deploy_application
    step follow
    step verify
    raft-kv status
}

rehearsals_leave_production_alone() {
    administer raft-kv-cluster
    "$program" backup restore --trial >"$folder/trial" 2>&1 &
    wait_until grep '^  source ' "$folder/trial"
    (eval "$(grep '^  source ' "$folder/trial")" && raft-kv put /secret trial)
    kill "$!"
    wait "$!"
    administer raft-kv-standby
    step detach
    raft-kv put /secret rehearsal
    fails_with "is a detached copy" "$program" setup app shop --dir raft-kv-standby
    fails_with "is a detached copy" "$program" setup revoke shop --dir raft-kv-standby
    application_works
    step reattach
    step verify
    [ "$(raft-kv get /secret --print-value-only)" = hidden ]
    administer raft-kv-cluster
    [ "$(raft-kv backup list | grep -c ^history)" = 1 ]
}

staging_copy_leaves_production_alone() {
    add_machine 21
    step staging
    as raft-kv-staging/app-shop put /shop/staging test
    [ -z "$(as raft-kv-cluster/admin get /shop/staging)" ]
    # The refresh ends with `status`, which fails if the member has lost this revocation.
    raft-kv setup app tester --dir raft-kv-staging
    raft-kv setup revoke tester --dir raft-kv-staging
    step refresh-staging
    wait_until as raft-kv-staging/app-shop put /shop/refreshed test
    [ -z "$(as raft-kv-staging/admin get /shop/staging)" ]
    power_off m21
}

install_at_the_standby() {
    primary_folder=raft-kv-standby step install 's/in .*;/in 11 12 13;/'
}

lost_machine_is_replaced_and_locked_out() {
    power_off m3
    needs_operator m3
    add_machine 4
    cp raft-kv-cluster/m3.bundle lost.bundle
    step replace 's/.*setup revoke/bundle_of_the_replaced_member_is_refused; &/'
    primary=(1 2 4)
    resolve 1 2 4
    wait_until fails_with "no cluster to join" on m3 raft-kv setup install /root/lost.bundle
    logged m1 "is revoked"
    power_off m3
}

bundle_of_the_replaced_member_is_refused() {
    needs_operator "setup revoke member-m3"
    rm -r "$folder/m3.disk/member" "$folder/m3/etc/raft-kv/member"
    options_of m3
    power_on m3 "${options[@]}"
    on m3 systemctl stop raft-kv
    scp lost.bundle root@10.0.0.3:
    fails_with "the bundle is outdated" on m3 raft-kv setup install /root/lost.bundle
    on m3 '[ ! -e /etc/raft-kv/member ] && [ ! -e /var/lib/raft-kv/member ]'
}

certificates_are_renewed_and_revoked_without_a_restart() {
    local process
    process="$(property m1 MainPID)"
    cp -r raft-kv-cluster/app-billing leaked
    step renew
    step install
    deploy_application
    as leaked lease grant 60
    step revoke-app
    wait_until fails_with "rejected the client" as leaked lease grant 60
    wait_until fails_with "rejected the client" as leaked --endpoints=https://10.0.0.11:2379 member list
    step install
    install_at_the_standby
    has m1 MainPID "$process"
}

lost_folder_is_rebuilt() {
    rm -r raft-kv-cluster
    step rebuild 's/m3/m4/'
    step install
    wait_until raft-kv setup app shop --prefix /shop/
    step standby '/^for/,/^done/d; s/--dir/--force --dir/'
    step install
    install_at_the_standby
    deploy_application
}

everything_reboots() {
    for n in 1 2 4 11 12 13; do power_off "m$n"; done
    options_of m1
    power_on m1 "${options[@]}"
    fails_with "Waiting for m1: it has no leader" on m1 raft-kv setup install /root/m1.bundle
    fails_with "" "$program" status
    for n in 2 4 11 12 13; do
        options_of "m$n"
        power_on "m$n" "${options[@]}"
    done
    administer raft-kv-standby
    raft-kv status
}

standby_takes_over() {
    stop_writing
    administer raft-kv-standby
    step verify
    for n in 1 2 4; do power_off "m$n"; done
    needs_operator "follow status"
    wait_until step fail-over
    primary=(11 12 13) primary_folder=raft-kv-standby
    resolve 11 12 13
    start_writing
}

backup_is_restored() {
    stop_writing
    raft-kv backup now
    local history
    history="$(raft-kv backup list | sed -n 's/^history \([^,]*\),.*/\1/p' | tail -1)"
    # The restored cluster expects the lost primary as its standby.
    step restore "s/0\.([123]) (.*) m[123]/0.1\1 \2 m1\1/; s/--to-time [^ ]*/--history $history/
        /^raft-kv status/i raft-kv follow stop https://10.0.0.1:2379
        /m12.bundle/i needs_operator 'the endpoint https://10.0.0.13:2379'"
    start_writing
}

chapters=(
    data_moves_in_from_an_etcd_without_users
    applications_and_monitoring_connect
    settings_travel_in_the_bundles
    standby_follows
    rehearsals_leave_production_alone
    staging_copy_leaves_production_alone
    lost_machine_is_replaced_and_locked_out
    certificates_are_renewed_and_revoked_without_a_restart
    lost_folder_is_rebuilt
    everything_reboots
    standby_takes_over
    backup_is_restored
)
machines_boot_and_install_the_package
wrong_machine_and_unwritable_backup_change_nothing
ten_commands_give_a_secure_cluster
for chapter in "${chapters[@]}"; do
    echo "-- $chapter (at $SECONDS s)"
    "$chapter"
    is_settled
done
diff <(sort -u "$folder/used") <(sed -n 's/.*<!-- story: \(.*\) -->/\1/p' "$docs"/*.md | sort)
echo "the cluster has all $(wc -l <"$folder/acknowledged") writes that the application saw acknowledged"
