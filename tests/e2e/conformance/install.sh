#!/usr/bin/env bash
# Install a client that the conformance tests drive, a peer of the benchmarks, or a linter, into its own
# directory below DIRECTORY. The versions are pinned beside this script.
set -euo pipefail

client=${1:?python, dcos, shpkpr, chronos, etcd, openapi, page, npm, compose, mesos, nomad, ntfy, rclone, docker-py, docker-cli, traefik, seaweedfs or cargo-deny}
directory=${2:?a directory}
here=$(cd "$(dirname "$0")" && pwd)
mkdir -p "$directory"
directory=$(cd "$directory" && pwd)
exec 9>"$directory/$client.lock"
flock 9

case $client in
python | dcos | shpkpr | chronos | etcd | openapi | mesos | docker-py) pins=("$here/$client/requirements.txt") ;;
page) pins=("$here/page/requirements.txt" "$here/page/package.json" "$here/page/package-lock.json") ;;
npm) pins=("$here/npm/package.json" "$here/npm/package-lock.json") ;;
compose | nomad | ntfy | rclone | restic | cargo-deny | docker-cli | traefik | seaweedfs) pins=("$here/$client/version") ;;
*) echo "no such client: $client" >&2 && exit 2 ;;
esac
wanted=$(cat "${pins[@]}" | sha256sum)
place=$directory/$client
[[ -e $place/pins && $(<"$place/pins") == "$wanted" ]] && exit 0

# conda_forge PREFIX PACKAGE...
conda_forge() {
    command -v micromamba >/dev/null || { echo "micromamba is needed to install $client" >&2 && exit 1; }
    micromamba create --quiet --yes --root-prefix "$directory/$client.cache" --override-channels \
        --channel conda-forge --prefix "$@" >/dev/null
}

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
chronos | etcd)
    python3 -m pip install --quiet --disable-pip-version-check --no-cache-dir --no-compile \
        --no-deps --no-binary chronos-python,python-etcd --require-hashes --target "$place.new" \
        --requirement "${pins[0]}"
    ;;
openapi | docker-py)
    python3 -m pip install --quiet --disable-pip-version-check --no-cache-dir --no-deps --only-binary :all: \
        --target "$place.new" --requirement "${pins[0]}"
    ;;
mesos)
    # These environments contain their own path, so they cannot be moved.
    conda_forge "$place/python" python=3.10
    "$place/python/bin/python" -m venv "$place/venv"
    "$place/venv/bin/pip" install --quiet --disable-pip-version-check --no-cache-dir --no-deps --use-pep517 \
        --requirement "${pins[0]}"
    echo "$wanted" >"$place/pins"
    exit
    ;;
compose | nomad | ntfy | rclone | restic | cargo-deny | docker-cli | traefik | seaweedfs)
    # Debian 12 has only version 1 of Docker Compose, which follows other rules.
    program=${client/compose/docker-compose}
    conda_forge "$place.new/prefix" --no-deps "$program=$(<"${pins[0]}")"
    program=${program/seaweedfs/weed}
    cp "$place.new/prefix/bin/${program%-cli}" "$place.new/"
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
