#!/bin/sh
# Wrappers written for RabbitMQ's image end by calling this script. It has nothing to prepare: when
# started as root, the leveret binary itself takes over the volume and switches to the user rabbitmq.
exec "$@"
