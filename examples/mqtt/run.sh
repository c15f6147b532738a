#!/usr/bin/env bash
# MQTT with Mosquitto's clients: a retained message, and a device that receives its commands after being offline.
# Clients on the broker's machine need no login; elsewhere, add -h, -u and -P.
set -euo pipefail
port=${MQTT_PORT:-1883}
publish() { mosquitto_pub -p "$port" --qos 1 "$@"; } # at QoS 1, it returns when the broker has stored the message
subscribe() { mosquitto_sub -p "$port" --qos 1 --verbose -W 30 "$@"; }

# The broker keeps the latest retained message of a topic for later subscribers.
publish --topic example/kitchen/temperature --message 21.5 --retain || {
	echo "Is the broker running, and MQTT enabled? Run: leveret plugins enable mqtt" >&2
	exit 1
}
subscribe --topic 'example/+/temperature' -C 1

# A device subscribes with a persistent session, and goes offline.
heater() { subscribe --id example.heater --topic 'example/heater/#' "$@"; }
heater --disable-clean-session -E

# Its commands wait in the session's queue. Other protocols publish to amq.topic, with dots in place of slashes.
publish --topic example/heater/power --message on
leveret admin --base-uri "${MANAGEMENT_URL:-http://localhost:15672}" --quiet \
	publish exchange=amq.topic routing_key=example.heater.target payload=22

# The device reconnects and receives both commands.
heater --disable-clean-session -C 2

# A connection with a clean session deletes the stored session.
heater -E
