# `docker compose up` starts a broker for development, with the user and password "leveret". Because
# that password is public, the ports are published only to this machine.
# deploy/compose/compose.yaml starts a three-node cluster.
services:
  leveret:
    build: .
    hostname: leveret
    environment:
      RABBITMQ_DEFAULT_USER: leveret
      RABBITMQ_DEFAULT_PASS: leveret
      RABBITMQ_ENABLED_PLUGINS: rabbitmq_stream
      # Stream clients reconnect to this host, and the container's own name does not resolve outside.
      RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS: -rabbitmq_stream advertised_host localhost
    ports:
      - "127.0.0.1:5552:5552"
      - "127.0.0.1:5672:5672"
      - "127.0.0.1:15672:15672"
      - "127.0.0.1:15692:15692"
    volumes:
      - data:/var/lib/rabbitmq
    restart: unless-stopped
    stop_grace_period: 30s
    ulimits:
      nofile: 1048576

volumes:
  data:
