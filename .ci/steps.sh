# Shared by .ci/run and .ci/nightly: timed steps, and the installation of tools.

export CARGO_TERM_COLOR=never RUST_BACKTRACE=1
# Everything is built once, and there are more crates than cores. Without incremental state and in
# one codegen unit, a crate takes a quarter to two fifths less work.
export CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_CODEGEN_UNITS=1 CARGO_PROFILE_DEV_DEBUG=false
export GOFLAGS="${GOFLAGS:-$(go env GOFLAGS 2>/dev/null || true)} -gcflags=all=-dwarf=false -ldflags=-w"

summary=()
mkdir -p target/ci
not_checked="$(mktemp -p "$PWD/target/ci")"
export not_checked

# step NAME MINUTES COMMAND...: runs a program or a function, and fails if it takes too long.
step() {
    local name="$1" minutes="$2" start="$SECONDS" status=0 result=ok
    shift 2
    printf '\n== %s (at %s s)\n' "$name" "$SECONDS"
    export -f $(compgen -A function)
    # In the background, so that a signal interrupts the wait. `timeout` forwards the signal to
    # its own process group, which has all processes of the step. The shell makes background jobs
    # ignore SIGINT, which tests of ctrl-C need.
    env --default-signal=INT,QUIT timeout --kill-after=20 "${minutes}m" \
        bash -euo pipefail -c '"$@"' "$name" "$@" </dev/null &
    running=$!
    wait "$running" || status=$?
    running=
    case "$status" in
        0) ;;
        124) result=TIMEOUT ;;
        *) result=FAILED ;;
    esac
    summary+=("$(printf '%5s s  %3s min  %-7s  %s' $((SECONDS - start)) "$minutes" "$result" "$name")")
    return "$status"
}

# start_beside COMMAND...: runs a program or a function in the CPU time that later steps leave idle.
start_beside() {
    rm -f target/ci/beside.status
    export -f $(compgen -A function)
    nice -n 19 timeout 40m \
        bash -c '(set -euo pipefail; "$@"); echo $? >target/ci/beside.status' beside "$@" \
        </dev/null >target/ci/beside.log 2>&1 &
    export beside=$!
}

# Waits for that command, prints its output, and fails unless it has succeeded.
finish_beside() {
    tail --pid="$beside" --follow --lines=+1 target/ci/beside.log
    [ -e target/ci/beside.status ] || { echo "the command timed out or was killed"; return 1; }
    [ "$(cat target/ci/beside.status)" = 0 ]
}

print_summary() {
    [ -z "${beside:-}" ] || [ -e target/ci/beside.status ] || kill "$beside" 2>/dev/null || true
    [ -z "${running:-}" ] || kill "$running" 2>/dev/null || true
    printf '\n%7s  %7s  %-7s  %s\n' time timeout result step
    printf '%s\n' "${summary[@]}"
    printf '%5s s  in all\n' "$SECONDS"
    cat "$not_checked"
    rm "$not_checked"
}
trap print_summary EXIT

# Reports a check that this machine cannot run, now and again in the summary.
leave_out() {
    printf 'NOT CHECKED: %s\n' "$1" | tee -a "$not_checked"
}

# install_unless COMMAND PACKAGE...: installs Debian packages unless the shell command succeeds.
install_unless() {
    if ! bash -c "$1" >/dev/null 2>&1; then
        apt-get update -qq
        apt-get install -y -qq --no-install-recommends "${@:2}" >/dev/null
    fi
}

install_rust() {
    command -v cargo >/dev/null || { echo "install Rust from https://rustup.rs first"; exit 1; }
    # A machine may have rustup but not the toolchain of rust-toolchain.toml.
    cargo --version >/dev/null 2>&1 || rustup toolchain install
    cargo fmt --version >/dev/null 2>&1 || rustup component add rustfmt
    cargo clippy --version >/dev/null 2>&1 || rustup component add clippy
    rustc --version
    cargo fetch --quiet --locked
}

install_go() {
    install_unless 'command -v go' golang-go
}

install_cfssl() {
    install_unless 'command -v cfssl' golang-cfssl
}

install_node() {
    install_unless 'command -v node && command -v npm' nodejs npm
}

# process_tests FILTER... [OPTION]...: runs tests of real processes. With --workspace, cargo reuses
# the build of the README's test command.
process_tests() {
    cargo test --workspace --test processes -- "$@"
}

# ignored_tests [OPTION]...: runs the ignored process tests that have no nightly part of their own.
ignored_tests() {
    process_tests --ignored --skip capacity:: --skip clients:: --skip upgrade:: --skip old_etcd \
        --skip backup::stores:: --skip drills:: --skip large_store::store_ten \
        --skip large_store::commands "$@"
}
