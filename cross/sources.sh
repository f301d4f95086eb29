# shellcheck shell=bash
# To be sourced: finds the package sources of the host's distribution.

# own_sources DIRECTORY: write the apt sources to own.list and own.sources. Third-party sources are omitted
# because they often serve only one architecture.
own_sources() {
    local directory=$1 file
    for file in /etc/apt/sources.list /etc/apt/sources.list.d/*.list; do
        [[ ! -e $file ]] || grep -iE '^deb .*(debian|raspbian)' "$file" || true
    done > "$directory/own.list"
    # Drop architecture restrictions, so that the sources also apply to the foreign architecture.
    sed -i -E 's/\[([^]]*)arch=[^] ]*/[\1/; s/\[ *\]//' "$directory/own.list"
    for file in /etc/apt/sources.list.d/*.sources; do
        [[ -e $file ]] || continue
        # A stanza is a paragraph.
        awk 'BEGIN { RS = ""; ORS = "\n\n" } tolower($0) ~ /uris:[^\n]*(debian|raspbian)/' "$file" |
            grep -viE '^(architectures:|#)' || true
    done > "$directory/own.sources"
}
