# shellcheck shell=bash
# Compares the working tree with a commit, for recorded results and reused binaries.

# has_changed COMMIT PATH...: succeeds if a path differs, or the commit is not in this clone.
has_changed() {
    ! git diff --quiet "$1" -- "${@:2}" 2>/dev/null ||
        [ -n "$(git ls-files --others --exclude-standard -- "${@:2}")" ]
}
