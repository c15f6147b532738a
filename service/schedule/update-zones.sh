#!/bin/sh
# Replaces zones.zip with a compiled copy of the IANA Time Zone Database, which is in the public domain.
# Usage: update-zones.sh [DIRECTORY], by default that of Debian's package tzdata.
set -eu
target=$(cd "$(dirname "$0")" && pwd)/zones.zip
copy=$(mktemp -d)
trap 'rm -rf "$copy"' EXIT
cd "${1:-/usr/share/zoneinfo}"
head -n 1 tzdata.zi > "$copy/tzdata.zi"
awk '$1 == "Z" { print $2 } $1 == "L" { print $3 }' tzdata.zi | xargs cp -L --parents -t "$copy"
cd "$copy"
find . -type f -exec chmod 644 {} + -exec touch -t 200001010000 {} +
find . -type f | LC_ALL=C sort | zip -q -X -9 -@ zones.zip
mv zones.zip "$target"
cat tzdata.zi
