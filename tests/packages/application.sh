# shellcheck shell=bash disable=SC2154 # story.sh sets `folder` and `program`.
# The application of story.sh. With its own certificate, it writes, watches, and tries to read a
# forbidden key.

# as FOLDER ARGUMENT...: runs a client command with the settings in a folder.
as() (
    # shellcheck source=/dev/null
    source "$1/client.env"
    exec "$program" "${@:2}"
)

# Gives the application the latest folder, which each of its commands reads, and restarts its watch.
deploy_application() {
    local copy
    copy="$(mktemp -d -p "$folder")"
    cp -r raft-kv-cluster/app-shop/. "$copy"
    ln -sfn "$copy" "$folder/shop"
    [ ! -e "$folder/watcher" ] || kill "$(cat "$folder/watcher")" 2>/dev/null || true
}

watch_keys() (
    echo "$BASHPID" >"$folder/watcher"
    # shellcheck source=/dev/null
    source "$folder/shop/client.env"
    exec "$program" watch --prefix /shop/
)

start_reading() {
    deploy_application
    touch "$folder"/{acknowledged,events,leaks}
    # A restore or a failover ends a watch, and a real application would then list again.
    while sleep 1; do watch_keys >>"$folder/events" || true; done 2>/dev/null &
    while sleep 1; do as "$folder/shop" get /secret >>"$folder/leaks" || true; done 2>/dev/null &
}

start_writing() {
    rm -f "$folder/paused"
    local key
    until [ -e "$folder/paused" ]; do
        key="/shop/order-$EPOCHREALTIME"
        if as "$folder/shop" put "$key" 1 >/dev/null; then echo "$key" >>"$folder/acknowledged"; fi
        sleep 1
    done 2>/dev/null &
    writer=$!
}

# A failover and a restore lose the last writes, as the manual says.
stop_writing() {
    touch "$folder/paused"
    wait "$writer"
}

application_is_confined() {
    wait_until fails_with "permission denied" as "$folder/shop" get /secret
    [ ! -s "$folder/leaks" ]
}

sees_own_write() {
    local key="/shop/mark-$EPOCHREALTIME" deadline=$((SECONDS + 5))
    as "$folder/shop" put "$key" 1 >/dev/null || return
    until grep -qx "$key" "$folder/events"; do
        [ "$SECONDS" -lt "$deadline" ] || return
        sleep 0.1
    done
}

application_works() {
    wait_until sees_own_write
    application_is_confined
    sort "$folder/acknowledged" >"$folder/expected"
    as "$folder/shop" get --prefix /shop/order- --keys-only | sort >"$folder/found"
    [ -z "$(comm -23 "$folder/expected" "$folder/found")" ]
}
