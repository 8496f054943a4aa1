# The life of the packages, from installation to purge. `run` starts this in its own namespaces.
set -Eeuo pipefail
system="$1" packages="$2" folder="$3" cgroups=("${@:4}")
source "$(dirname "$0")/machines.sh"
trap 'echo "${BASH_SOURCE[0]}:$LINENO failed: $BASH_COMMAND" >&2' ERR
trap save_journals EXIT

settings=/etc/raft-kv/raft-kv.env

# The command of docs/install.md. The other checks use the ID that the package chooses.
installation_keeps_an_existing_user() {
    on m3 'useradd --system --uid 900 --user-group --home-dir /var/lib/raft-kv raft-kv'
    on m3 'dpkg --install /packages/old/*.deb'
    [ "$(on m3 id --user raft-kv)" = 900 ]
    on m3 'dpkg --purge raft-kv && userdel raft-kv'
}

installation_starts_nothing() {
    for machine in "${machines[@]}"; do
        on "$machine" 'dpkg --install /packages/old/*.deb'
        has "$machine" ActiveState inactive
        has "$machine" UnitFileState disabled
    done
    on m1 'dpkg --verify raft-kv && systemd-analyze verify --man=no raft-kv.service' 2>&1 |
        tee "$folder/verify"
    [ ! -s "$folder/verify" ]
}

etcd_can_be_installed_beside() {
    on m1 'dpkg --unpack /packages/etcd/*.deb'
    [[ "$(on m1 /usr/lib/raft-kv/bin/etcd --version)" == *Raft-KV* ]]
    [[ "$(on m1 etcd --version)" != *Raft-KV* ]]
}

missing_or_invalid_settings_fail_without_restart() {
    on m1 '! systemctl start raft-kv'
    has m1 ActiveState failed
    wait_until logged m1 "no cluster is configured"
    on m1 "echo ETCD_INITIAL_CLUSTER=nonsense >>$settings; ! systemctl start raft-kv"
    has m1 ActiveState failed
    wait_until logged m1 "is not name=http://host:port"
    [ -z "$(on m1 ls /var/lib/raft-kv)" ]
}

plain_member_survives_hangup_and_restarts_without_its_first_settings() {
    on m1 "echo ETCD_INITIAL_CLUSTER=default=http://localhost:2380 >$settings"
    on m1 "systemctl start raft-kv && : >$settings"
    on m1 "kill -HUP $(property m1 MainPID) && raft-kv put key value"
    has m1 NRestarts 0
    on m1 "kill -KILL $(property m1 MainPID)"
    wait_until has m1 NRestarts 1
    wait_until has m1 ActiveState active
    on m1 'systemctl stop raft-kv && rm -r /var/lib/raft-kv'
}

defaults_are_those_of_the_manual() {
    on m1 "echo ETCD_INITIAL_CLUSTER=default=http://localhost:2380 >$settings"
    on m1 systemctl start raft-kv
    local program="$folder/m1/usr/bin/raft-kv"
    python3 -B tests/support/defaults.py "The package" "$program" 127.0.1.1 "$program"
    on m1 "systemctl stop raft-kv && rm -r /var/lib/raft-kv && : >$settings"
}

# The member at m2 is the registry, and runs without the unit.
founder_uses_a_registry() {
    on m2 'systemd-run --unit=registry raft-kv server --data-dir=/root/registry' \
        --listen-client-urls=http://127.0.1.2:4001 --advertise-client-urls=http://m2:4001 \
        --listen-peer-urls=http://127.0.1.2:4002
    wait_until on m2 raft-kv --endpoints=m2:4001 put /_etcd/registry/blue/_config/size 1
    on m1 "printf 'ETCD_DISCOVERY_%s\n' ENDPOINTS=http://m2:4001 TOKEN=blue >$settings"
    on m1 'systemctl start raft-kv && raft-kv put key value'
    on m1 "systemctl stop raft-kv && rm -r /var/lib/raft-kv && : >$settings"
    on m2 systemctl stop registry
}

member_starts_once_its_certificate_appears() {
    on m1 "cat >$settings" <<EOF
ETCD_INITIAL_CLUSTER=default=http://localhost:2380
ETCD_LISTEN_CLIENT_URLS=https://localhost:2379
ETCD_ADVERTISE_CLIENT_URLS=https://localhost:2379
ETCD_CERT_FILE=/etc/raft-kv/pki/member-m1.crt
ETCD_KEY_FILE=/etc/raft-kv/pki/member-m1.key
EOF
    on m1 systemctl start --no-block raft-kv
    wait_until has m1 SubState auto-restart
    on m1 'raft-kv cert --dir=/etc/raft-kv/pki --member=m1 && chown -R raft-kv /etc/raft-kv/pki'
    wait_until has m1 ActiveState active
    on m1 "systemctl stop raft-kv && rm -r /var/lib/raft-kv /etc/raft-kv/pki && : >$settings"
}

# configure MACHINE: turns on the features that the sandbox could break.
configure() {
    local address="127.0.1.${1#m}"
    on "$1" "cat >>$settings" <<EOF
ETCD_NAME=$1
ETCD_LISTEN_PEER_URLS=https://$address:2380
ETCD_INITIAL_ADVERTISE_PEER_URLS=https://$1:2380
ETCD_PEER_AUTO_TLS=true
ETCD_LISTEN_CLIENT_URLS=http://$address:2379,unix:///run/raft-kv/client.sock
ETCD_ADVERTISE_CLIENT_URLS=http://$1:2379
ETCD_INITIAL_CLUSTER=m1=https://m1:2380,m2=https://m2:2380,m3=https://m3:2380
ETCD_BACKUP_URL=file:///srv/archive
ETCD_BACKUP_UNENCRYPTED=true
EOF
    # A forbidden system call ends the member here, so that none goes unnoticed.
    on "$1" 'install -D --mode=644 /dev/stdin /etc/systemd/system/raft-kv.service.d/test.conf' <<EOF
[Service]
ProtectSystem=full
SystemCallErrorNumber=kill
EOF
    on "$1" 'chown raft-kv /srv/archive && systemctl daemon-reload'
}

kv() {
    on m1 raft-kv --endpoints=m1:2379,m2:2379,m3:2379 --command-timeout=30s "$@"
}

# has_greeting MACHINE ENDPOINT
has_greeting() {
    [ "$(on "$1" raft-kv --endpoints="$2" get greeting --print-value-only)" = hello ]
}

cluster_forms() {
    for machine in "${machines[@]}"; do
        configure "$machine"
        on "$machine" systemctl enable --now --no-block raft-kv
    done
    for machine in "${machines[@]}"; do
        wait_until has "$machine" ActiveState active
    done
    kv put greeting hello
    kv member status
}

features_work_in_the_sandbox() {
    has_greeting m2 unix:///run/raft-kv/client.sock
    on m2 "exec 3<>/dev/tcp/m2/2379; printf 'GET /metrics HTTP/1.0\r\n\r\n' >&3; cat <&3" |
        grep '^process_resident_memory_bytes [1-9]'
    kv user add alice:secret
    kv compaction 2 --physical
    kv defrag
    on m1 raft-kv --endpoints=m1:2379 snapshot save /root/snapshot.db
    wait_until kv backup status
    for machine in "${machines[@]}"; do
        has "$machine" NRestarts 0
        on "$machine" "grep -qx 'Seccomp:.2' /proc/$(property "$machine" MainPID)/status"
        on "$machine" "nsenter --mount --target $(property "$machine" MainPID) test ! -w /etc"
        [ "$(on "$machine" stat --format=%U:%a /var/lib/raft-kv)" = raft-kv:700 ]
    done
}

killed_or_hung_member_is_restarted() {
    local restarts=0 signal
    for signal in KILL STOP; do
        on m2 "kill -$signal $(property m2 MainPID)"
        wait_until has m2 NRestarts $((++restarts))
        wait_until has m2 ActiveState active
    done
    logged m2 "Watchdog timeout"
    # The others have outlived a watchdog interval meanwhile.
    has m1 NRestarts 0
    has m3 NRestarts 0
}

upgrade_keeps_processes_and_settings() {
    local process
    for machine in "${machines[@]}"; do
        process="$(property "$machine" MainPID)"
        on "$machine" 'dpkg --refuse-downgrade --skip-same-version --install /packages/new/*.deb'
        has "$machine" MainPID "$process"
        has "$machine" UnitFileState enabled
        on "$machine" "[[ \$(readlink /proc/$process/exe) == *deleted* ]]"
    done
    for machine in "${machines[@]}"; do
        on "$machine" systemctl restart raft-kv
        kv member wait "$machine"
    done
}

removal_stops_the_member_and_keeps_its_data_and_settings() {
    on m2 dpkg --remove raft-kv
    has m2 ActiveState inactive
    on m2 '[ ! -e /usr/bin/raft-kv ] && dpkg --install /packages/new/*.deb'
    has m2 UnitFileState enabled
    # The cluster would refuse the member if its directory were empty.
    on m2 systemctl start raft-kv
    has_greeting m2 m2:2379
}

purge_stops_the_member_and_keeps_its_data() {
    on m3 "cp $settings /root/settings && dpkg --purge raft-kv"
    has m3 ActiveState inactive
    on m3 "[ ! -e $settings ]"
    on m3 '[ ! -L /etc/systemd/system/multi-user.target.wants/raft-kv.service ]'
    on m3 'id raft-kv && ls /var/lib/raft-kv/member/*.wal'
}

# The commands of docs/install.md.
tarball_runs_the_same_member() {
    on m3 'tar -xf /packages/new/raft-kv-*.tar.gz -C /usr/local --strip-components=1' \
        --no-overwrite-dir
    on m3 "systemd-sysusers --cat-config" | grep '^u raft-kv'
    on m3 "systemd-sysusers && install -D -m 600 /root/settings $settings"
    on m3 'systemctl daemon-reload && systemctl enable --now raft-kv'
    has_greeting m3 m3:2379
}

removed_member_stays_stopped() {
    kv member remove m3
    wait_until has m3 ActiveState inactive
    has m3 Result success
}

ip link set lo up
# systemd-nspawn keeps its state here.
mount -t tmpfs tmpfs /run
mkdir "$folder/archive"
for machine in "${machines[@]}"; do
    boot "$machine"
done
checks=(
    installation_keeps_an_existing_user
    installation_starts_nothing
    etcd_can_be_installed_beside
    missing_or_invalid_settings_fail_without_restart
    plain_member_survives_hangup_and_restarts_without_its_first_settings
    defaults_are_those_of_the_manual
    founder_uses_a_registry
    member_starts_once_its_certificate_appears
    cluster_forms
    features_work_in_the_sandbox
    killed_or_hung_member_is_restarted
    upgrade_keeps_processes_and_settings
    removal_stops_the_member_and_keeps_its_data_and_settings
    purge_stops_the_member_and_keeps_its_data
    tarball_runs_the_same_member
    removed_member_stays_stopped
)
for check in "${checks[@]}"; do
    echo "-- $check (at $SECONDS s)"
    "$check"
done
