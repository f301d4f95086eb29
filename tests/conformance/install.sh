#!/usr/bin/env bash
# Install a client that the conformance tests drive (python | dcos | shpkpr | chronos | page | npm | compose)
# into its own directory below DIRECTORY. The versions are pinned beside this script.
set -euo pipefail

client=${1:?python, dcos, shpkpr, chronos, page, npm or compose}
directory=${2:?a directory}
here=$(cd "$(dirname "$0")" && pwd)
mkdir -p "$directory"
directory=$(cd "$directory" && pwd)
exec 9>"$directory/$client.lock"
flock 9

case $client in
python | dcos | shpkpr | chronos) pins=("$here/$client/requirements.txt") ;;
page) pins=("$here/page/requirements.txt" "$here/page/package.json" "$here/page/package-lock.json") ;;
npm) pins=("$here/npm/package.json" "$here/npm/package-lock.json") ;;
compose) pins=("$here/compose/version") ;;
*) echo "no such client: $client" >&2 && exit 2 ;;
esac
wanted=$(cat "${pins[@]}" | sha256sum)
place=$directory/$client
[[ -e $place/pins && $(<"$place/pins") == "$wanted" ]] && exit 0

# Made beside and moved, so that half an installation is never taken for one.
rm -rf "$place" "$place.new"
mkdir "$place.new"
trap 'rm -rf "$place.new" "$directory/$client.cache"' EXIT
case $client in
python | dcos | shpkpr | page)
    python3 -m pip install --quiet --disable-pip-version-check --no-cache-dir --no-compile \
        --no-deps --only-binary :all: --require-hashes --target "$place.new" \
        --requirement "${pins[0]}"
    ;;
esac
case $client in
chronos)
    python3 -m pip install --quiet --disable-pip-version-check --no-cache-dir --no-compile \
        --no-deps --no-binary chronos-python --require-hashes --target "$place.new" \
        --requirement "${pins[0]}"
    ;;
compose)
    # Debian 12 has only version 1, which follows other rules.
    command -v micromamba >/dev/null || { echo "micromamba is needed to install docker-compose" >&2 && exit 1; }
    micromamba create --quiet --yes --root-prefix "$directory/$client.cache" --prefix "$place.new/prefix" \
        --override-channels --channel conda-forge --no-deps "docker-compose=$(<"${pins[0]}")" >/dev/null
    cp "$place.new/prefix/bin/docker-compose" "$place.new/"
    rm -r "$place.new/prefix"
    ;;
npm | page)
    cp "$here/$client"/package*.json "$place.new/"
    cd "$place.new"
    npm_config_cache="$directory/$client.cache" npm ci --silent --ignore-scripts --no-audit \
        --no-fund --no-update-notifier
    cd "$directory"
    ;;
esac
echo "$wanted" >"$place.new/pins"
mv "$place.new" "$place"
