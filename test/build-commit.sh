#!/usr/bin/env bash
# Builds a commit as "make build" does, unless bin/ has it already, and prints the path of the binary.
set -euo pipefail
cd "$(dirname "$0")/.."
commit=$(git rev-parse --verify "$1^{commit}")
binary=$PWD/bin/commits/$commit
if [ ! -x "$binary" ]; then
	source=$(mktemp -d)
	trap 'rm -rf "$source"' EXIT
	git archive "$commit" | tar -x -C "$source"
	CGO_ENABLED=0 "${GO:-go}" -C "$source" build -trimpath -o "$binary" ./cmd/leveret
fi
echo "$binary"
