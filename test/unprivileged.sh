#!/usr/bin/env bash
# Runs "make test", or the command in the arguments, as a newcomer would: in a source archive of HEAD, without
# privileges, and with a TMPDIR that is as long as that of macOS. It needs root to become the user nobody.
set -euo pipefail
cd "$(dirname "$0")/.."
[ $# != 0 ] || set -- make test
work=$(mktemp -d /tmp/leveret.XXXXXX)
trap 'rm -rf "$work"' EXIT
tmp=$work/var-folders-0123456789abcdefgh/T # 52 characters
mkdir -p "$work"/{source,home,modules,cache} "$tmp"
git archive HEAD | tar -x -C "$work/source"
chown -R nobody "$work"
# The user may have no access to root's home directory, so private mounts provide the modules, and a build cache that
# only these runs share.
cache=${XDG_CACHE_HOME:-$HOME/.cache}/leveret/unprivileged-build
install -d -o nobody "$cache"
modules=$(go env GOMODCACHE) goroot=$(go env GOROOT)
cd "$work/source"
unshare --mount sh -ec 'mount --bind -o ro "$0" ../modules; mount --bind "$1" ../cache; shift; exec "$@"' \
	"$modules" "$cache" \
	setpriv --reuid=nobody --regid="$(id -g nobody)" --clear-groups \
	env -i PATH="$goroot/bin:/usr/bin:/bin" HOME="$work/home" TMPDIR="$tmp" GOMODCACHE="$work/modules" \
	GOCACHE="$work/cache" GOPROXY=off "$@"
