#!/usr/bin/env bash
# Runs a command, usually this suite's test binary, under with-podman. It first does what needs the network: it
# installs the missing programs, and builds the release image unless LEVERET_IMAGE_TAR is the absolute path of one.
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)
"$root/test/setup.sh" containers
COMPOSE=$("$root/test/conda.sh" docker-compose=5.5.1)/docker-compose
if [ -z "${LEVERET_IMAGE_TAR:-}" ]; then
	GOWORK=off GOFLAGS='-buildvcs=false -trimpath' go run -C "$root/deploy/dist" . -image -out "$root/bin/image"
	LEVERET_IMAGE_TAR=$(ls "$root"/bin/image/*_image_*.tar.gz)
fi
export COMPOSE LEVERET_IMAGE_TAR PATH=$PATH:/usr/sbin
exec "$root/test/containers/with-podman" "$@"
