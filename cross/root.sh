# shellcheck shell=bash disable=SC2034
# To be sourced: `find_root` sets `as_root` to the prefix that runs a command as root, or fails if this user has none.
find_root() {
    as_root=()
    [[ $(id -u) -ne 0 ]] || return 0
    command -v sudo >/dev/null || return
    # The second attempt may ask for a password.
    sudo -n true 2>/dev/null || sudo -v || return
    as_root=(sudo "--preserve-env=CI,PATH")
}
