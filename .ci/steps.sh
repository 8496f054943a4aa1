# The reports of .ci/run and .ci/without-members, which both read this file.

# Begins a step. Its time and the processor's time of all that it starts are listed at the end. The step of .ci/run
# during which .ci/without-members ends is charged with all of that, too.
step() {
    local stat cpu
    read -ra stat </proc/$$/stat
    cpu=$(((stat[15] + stat[16]) / $(getconf CLK_TCK)))
    if [ "${step_name:-}" ]; then
        printf '%5s s %5s s  %s\n' $((SECONDS - step_start)) $((cpu - step_cpu)) "$step_name" >>target/ci/times
    fi
    step_name="$1" step_start="$SECONDS" step_cpu="$cpu"
    printf '\n== %s (at %s s)\n' "$1" "$SECONDS"
}

# What this machine cannot check is said where it is left out, and again at the end.
leave_out() {
    printf 'NOT CHECKED: %s\n' "$1" | tee -a target/ci/not-checked
}
