# Machines m1, m2 and m3: containers that share a loopback, where mN has the address 127.0.1.N.

machines=(m1 m2 m3)
declare -A init nspawn

# boot MACHINE [NSPAWN_OPTION]...: boots a copy-on-write view of the system, and waits for its systemd.
boot() {
    local root="$folder/$1"
    mkdir "$root" "$root.changes" "$root.work"
    mount -t overlay overlay -o "lowerdir=$system,upperdir=$root.changes,workdir=$root.work" "$root"
    rm -f "$root/etc/machine-id" "$root/etc/resolv.conf"
    printf '127.0.0.1 localhost\n127.0.1.1 m1\n127.0.1.2 m2\n127.0.1.3 m3\n' >"$root/etc/hosts"
    systemd-machine-id-setup --root="$root" 2>/dev/null
    power_on "$@"
}

# power_on MACHINE [NSPAWN_OPTION]...
power_on() {
    local root="$folder/$1" cgroup name="$1.$SECONDS"
    (
        for cgroup in "${cgroups[@]}"; do
            mkdir "$cgroup/$name"
            echo "$BASHPID" >"$cgroup/$name/cgroup.procs"
        done
        exec systemd-nspawn --quiet --boot --directory="$root" --register=no --keep-unit \
            --resolv-conf=off --link-journal=no --console=read-only \
            --bind-ro="$packages:/packages" --bind="$folder/archive:/srv/archive" "${@:2}"
    ) </dev/null >"$root.console" 2>&1 &
    nspawn[$1]=$!
    wait_until has_booted "$1" $!
}

# power_off MACHINE: ends all its processes at once.
power_off() {
    kill -KILL "${init[$1]}"
    wait "${nspawn[$1]}" || true
    unset "init[$1]"
}

# has_booted MACHINE NSPAWN_PID: a member that waits for a majority keeps the boot from ending.
has_booted() {
    init[$1]="$(pgrep --parent "$2" --exact systemd)" &&
        [[ "$(on "$1" systemctl is-system-running)" =~ ^(running|degraded)$ ||
            "$(property "$1" ActiveState)" = activating ]]
}

# on MACHINE COMMAND...: runs a shell command on a machine.
on() {
    nsenter --target "${init[$1]}" --all env -i PATH=/usr/local/bin:/usr/sbin:/usr/bin \
        bash -euo pipefail -c "${*:2}"
}

# property MACHINE NAME: prints a property of the member's unit.
property() {
    on "$1" systemctl show --value --property="$2" raft-kv
}

# has MACHINE NAME VALUE
has() {
    [ "$(property "$1" "$2")" = "$3" ]
}

# logged MACHINE TEXT
logged() {
    [[ "$(on "$1" journalctl --unit=raft-kv)" == *"$2"* ]]
}

wait_until() {
    local deadline=$((SECONDS + 90))
    until "$@" 2>/dev/null; do
        [ "$SECONDS" -lt "$deadline" ] || { echo "timed out waiting for: $*" >&2; return 1; }
        sleep 0.2
    done
}

save_journals() {
    local machine
    for machine in "${!init[@]}"; do
        on "$machine" journalctl >"$folder/$machine.journal" || true
    done
}
