#!/usr/bin/env bash
# Prints the directory that holds the test programs from conda-forge: weed (SeaweedFS), duckdb, rclone, and a
# python with streamz, the Kafka clients and pika. If they are missing, micromamba installs them into the user's cache
# directory, which all checkouts share. Arguments name other packages to install instead.
set -euo pipefail

# streamz imports pkg_resources, which later releases of setuptools lack.
packages='seaweedfs=4.18 duckdb-cli=1.5.1 rclone=1.73.3 python=3.12.15 streamz=0.6.4 setuptools=80.9.0
python-confluent-kafka=2.14.0 kafka-python=2.3.0 python-snappy=0.7.3 lz4=4.4.5 zstandard=0.25.0 pika=1.3.1'
# conda-forge has no aiokafka for that Python, so "conda.sh aiokafka" installs another.
[ "$*" != aiokafka ] || set -- python=3.10.22 aiokafka=0.10.0 cramjam=2.11.0 lz4=4.4.5
# "conda.sh celery" and "conda.sh celery-5.5" install newer versions of Celery than Debian has.
[ "$*" != celery ] || set -- python=3.12.15 celery=5.6.3
[ "$*" != celery-5.5 ] || set -- python=3.12.15 celery=5.5.3
# Debian has no OpenTelemetry for Python.
[ "$*" != opentelemetry ] || set -- python=3.12.15 opentelemetry-sdk=1.44.0 pika=1.3.1
packages=${*:-$packages}

# The name depends on the packages, so a checkout with other versions gets a directory of its own.
cache=${XDG_CACHE_HOME:-$HOME/.cache}/leveret
dir=$cache/conda-$(cksum <<<"$packages" | cut -d ' ' -f 1)
if [ ! -e "$dir/complete" ]; then
	command -v micromamba >/dev/null || {
		echo "conda.sh: micromamba is missing; install it as the Mamba project's user guide describes, and put it in PATH" >&2
		exit 1
	}
	mkdir -p "$cache"
	# A conda environment cannot be moved into place, so concurrent tests wait for one installation.
	exec 9>"$dir.lock"
	flock 9
	if [ ! -e "$dir/complete" ]; then
		rm -rf "$dir"
		# shellcheck disable=SC2086 # several packages
		micromamba create -q -y -p "$dir" --override-channels -c conda-forge $packages >&2
		touch "$dir/complete"
	fi
fi
echo "$dir/bin"
