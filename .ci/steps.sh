# shellcheck shell=bash
# Shared by .ci/run and .ci/part: timed steps, and the installation of tools.

export CARGO_TERM_COLOR=never RUST_BACKTRACE=1
# Everything is built once, and there are more crates than cores. Without incremental state and in
# one codegen unit, a crate takes a quarter to two fifths less work.
export CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_CODEGEN_UNITS=1 CARGO_PROFILE_DEV_DEBUG=false
export GOFLAGS="${GOFLAGS:-$(go env GOFLAGS 2>/dev/null || true)} -gcflags=all=-dwarf=false -ldflags=-w"

summary=()
mkdir -p target/ci
# .ci/nightly names these files, and records their lines.
export work="${work:-/dev/null}" not_checked="${not_checked:-/dev/null}"
# This limit only ends a hang. A step that needs over a third of it on two cores sets its own.
hang_minutes=60

export_functions() {
    local functions
    mapfile -t functions < <(compgen -A function)
    export -f "${functions[@]?}"
}

# step NAME COMMAND...: runs a program or a function, and fails if it hangs.
step() {
    local name="$1" start="$SECONDS" status=0 result=ok
    shift
    printf '\n== %s (at %s s)\n' "$name" "$SECONDS"
    export_functions
    # In the background, so that a signal interrupts the wait. `timeout` forwards the signal to
    # its own process group, which has all processes of the step. The shell makes background jobs
    # ignore SIGINT, which tests of ctrl-C need. Descriptor 8 is the lock of a part, which a daemon
    # must not keep.
    env --default-signal=INT,QUIT timeout --kill-after=20 "${hang_minutes}m" \
        bash -euo pipefail -c 'exec 8>&-; "$@"' "$name" "$@" </dev/null &
    running=$!
    wait "$running" || status=$?
    running=
    case "$status" in
        0) ;;
        124) result=TIMEOUT ;;
        *) result=FAILED ;;
    esac
    summary+=("$(printf '%5s s  %-7s  %s' $((SECONDS - start)) "$result" "$name")")
    return "$status"
}

# start_beside COMMAND...: runs a program or a function in the CPU time that later steps leave idle.
start_beside() {
    rm -f target/ci/beside.status
    export_functions
    # shellcheck disable=SC2016
    nice -n 19 timeout 90m \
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
    [ -z "${running:-}" ] || { kill "$running" && wait "$running"; } 2>/dev/null || true
    printf '\n%7s  %-7s  %s\n' time result step
    printf '%s\n' "${summary[@]}"
    printf '%5s s  in all\n' "$SECONDS"
    cat "$not_checked"
}
trap print_summary EXIT

# Reports a check that this machine cannot run. Its part is then incomplete.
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

# install_from_conda FOLDER PACKAGE...: replaces target/FOLDER with packages from conda-forge.
install_from_conda() {
    command -v micromamba >/dev/null ||
        { echo "install micromamba first, which gets these from conda-forge: ${*:2}"; exit 1; }
    rm -rf "target/$1"
    micromamba create --quiet --yes --prefix "$PWD/target/$1" --override-channels \
        --channel conda-forge "${@:2}"
}

install_nextest() {
    local version=0.9.132
    if [[ "$(target/nextest/bin/cargo-nextest --version 2>/dev/null)" == *" $version"* ]]; then
        return
    elif command -v micromamba >/dev/null; then
        install_from_conda nextest "cargo-nextest=$version"
    else
        cargo install --quiet --locked --root target/nextest "cargo-nextest@$version"
    fi
}

# counting UNIT PATTERN COMMAND...: runs a command, and adds the numbers in its output to the work of
# the part. They are the first group of the pattern, which matches from the start of a line.
counting() {
    local output count
    output="$(mktemp)"
    "${@:3}" 2>&1 | tee "$output" || { rm "$output" && return 1; }
    count="$(sed -nE "s/^$2.*/\1/p" "$output" | awk '{ sum += $1 } END { printf "%.0f", sum }')"
    rm "$output"
    [ "$count" != 0 ] || { echo "the command has reported no $1" && return 1; }
    echo "$count $1" >>"$work"
}

# nextest OPTION...: runs tests by .config/nextest.toml. Fails if any filter selects none.
nextest() {
    local program=(target/nextest/bin/cargo-nextest nextest) option options=() filters=() filter
    for option; do
        case "$option" in
            *'('*) filters+=("$option") ;;
            *) options+=("$option") ;;
        esac
    done
    for filter in "${filters[@]}"; do
        # Nextest itself only requires that one of them does.
        [ "${#filters[@]}" = 1 ] ||
            [ -n "$("${program[@]}" list --cargo-quiet "${options[@]}" --message-format oneline -E "$filter")" ] ||
            { echo "no test matches $filter" && return 1; }
    done
    counting "test runs" ' *Summary .* ([0-9]+) tests? run' \
        "${program[@]}" run --cargo-quiet --no-tests fail --show-progress none "${options[@]}" "${filters[@]/#/-E}"
}

# ignored_tests FILTER|OPTION...: runs ignored tests of real processes. With --workspace, cargo reuses
# the build of the README's test command.
ignored_tests() {
    nextest --workspace --test processes --run-ignored only "$@"
}
