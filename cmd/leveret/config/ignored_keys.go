package config

import "slices"

// This file lists the RabbitMQ keys that Leveret accepts and ignores. After a change, run
// "go generate ./cmd/leveret" to update docs/reference/ignored-settings.md.

// ignoredKeys returns the ignored keys, except those of TLS and of the authentication backends.
func ignoredKeys() []key {
	return slices.Concat(ignoredListenerKeys(), ignoredNodeKeys(), ignoredStorageKeys(), ignoredClusterKeys(),
		ignoredLogKeys(), ignoredWebKeys(), ignoredLinkKeys(), ignoredPluginKeys())
}

func ignoredListenerKeys() []key {
	return slices.Concat(
		internal("it tunes Erlang's socket driver", "tcp_listen_options",
			"tcp_listen_options.{buffer,delay_send,exit_on_close,fd,port}",
			"tcp_listen_options.{high_msgq_watermark,high_watermark,low_msgq_watermark,low_watermark}"),
		internal("it tunes Erlang's processes, garbage collector or compiler", "num_acceptors.{ssl,tcp}",
			"socket_writer.gc_threshold", "background_gc_enabled", "background_gc_target_interval", "erlang.$name",
			"hipe_compile", "default_worker_pool_size", "delegate_count", "management.delegate_count"),
		internal("every listener has the largest backlog that the operating system allows",
			"{tcp_listen_options,management.ssl,prometheus.ssl}.backlog"),
		internal("a connection is always closed after a send timeout", "tcp_listen_options.send_timeout_close"),
		internal("Leveret never accepts SSL 3.0", "ssl_allow_poodle_attack"),
	)
}

// ignoredTLSKeys returns the ignored keys below the prefix of a TLS listener or client.
func ignoredTLSKeys(prefix string) []key {
	p := prefix + "."
	return slices.Concat(
		internal("TLS is off unless a listener or a client uses it", prefix),
		internal("Leveret never renegotiates a TLS session", p+"{client_renegotiation,secure_renegotiate}"),
		internal("Leveret uses only elliptic-curve key exchange, which needs no Diffie-Hellman parameters",
			p+"{dh,dhfile}"),
		internal("the server always selects the cipher suite and the curve, by Go's order of preference",
			p+"{honor_cipher_order,honor_ecc_order}"),
		internal("it tunes Erlang's TLS library", p+"{log_level,log_alert,reuse_session,bypass_pem_cache}"),
		internal("only a TLS client uses it", p+"{hostname_verification,sni}"),
		missing("Leveret cannot run Erlang functions; every certificate in cacertfile is a trust anchor",
			p+"partial_chain"),
		protection("Leveret cannot restrict the curves of TLS 1.2 or the signature algorithms",
			"remove the setting to accept Go's defaults", nil, p+"{eccs,signature_algs,signature_algs_cert}.*"),
	)
}

func ignoredNodeKeys() []key {
	return slices.Concat(
		internal("Leveret measures the memory of its process in one way, at a fixed interval",
			"memory_monitor_interval", "vm_memory_calculation_strategy"),
		internal("Leveret always collects statistics; management.disable_stats omits them from the HTTP API",
			"collect_statistics"),
		internal("it hides credentials in Erlang's crash reports, and Leveret logs no process state",
			"credentials_obfuscation.{cipher,enabled,hash,iterations}"),
		internal("it tunes the monitoring of the Erlang VM", "sysmon_handler.thresholds.{busy_processes,busy_ports}",
			"sysmon_handler.triggers.process.{garbage_collection,long_scheduled_execution,heap_size}",
			"sysmon_handler.triggers.{port,distribution_port}"),
		internal("a node never treats a data directory that has lost its metadata as new",
			"prevent_startup_if_node_was_reset"),
		harmlessWith(missing("events have the format of AMQP 0-9-1", "event_exchange.protocol"), "amqp_0_9_1"),
		missing("Leveret has only the interceptors incoming.set_header_timestamp and incoming.set_header_routing_node",
			"message_interceptors.$stage.$name.$key"),
		internal("the checksum of definitions is always SHA-256", "definitions.hashing.algorithm"),
		internal("only a TLS server uses it", "definitions.tls.fail_if_no_peer_cert"),
		internal("it tunes Erlang's TLS library", "definitions.tls.{reuse_session,log_alert,log_level}"),
		internal("Leveret never renegotiates a TLS session", "definitions.tls.secure_renegotiate"),
		internal("Leveret uses only elliptic-curve key exchange, which needs no Diffie-Hellman parameters",
			"definitions.tls.dh"),
		internal("each connection uses a new TLS session", "definitions.tls.reuse_sessions"),
	)
}

func ignoredStorageKeys() []key {
	return slices.Concat(
		internal("it tunes RabbitMQ's message store, and Leveret has its own storage format",
			"message_store_shutdown_timeout", "queue_index_embed_msgs_below", "vhost_restart_strategy",
			"classic_queue.default_version", "default_policies.operator.$name.classic_queues.queue_version"),
		internal("it tunes Mnesia or Khepri, and Leveret has its own metadata store",
			"mnesia_table_loading_retry_{timeout,limit}", "metadata_store.khepri.{default_timeout,snapshot_interval}"),
		internal("it tunes Ra, and Leveret has its own Raft log",
			"raft.{segment_max_entries,wal_max_size_bytes,wal_max_entries,wal_hibernate_after,wal_max_batch_size}",
			"raft.snapshot_chunk_size",
			"raft.adaptive_failure_detector.{detection_threshold,heartbeat_interval,poll_interval,scaling_factor}",
			"quorum_queue.{commands_soft_limit,compress_mem_tables,max_append_entries_rpc_batch_size}",
			"quorum_queue.{segment_max_entries,segment_max_size_bytes,snapshot_chunk_size}",
			"quorum_queue.{wal_max_batch_size,wal_max_entries,wal_max_size_bytes}"),
		internal("Leveret always checksums its log",
			"quorum_queue.{compute_checksums,segment_compute_checksums,wal_compute_checksums}"),
		missing("durable queues have three replicas without a mirroring policy; for others, create a policy with ha-mode",
			"default_policies.operator.$name.classic_queues.{ha_mode,ha_params}"),
		internal("a new replica always synchronizes by itself",
			"default_policies.operator.$name.classic_queues.ha_sync_mode"),
		missing("all queues share one log in the data directory; set data_dir to move it", "raft.data_dir"),
	)
}

func ignoredClusterKeys() []key {
	const f = "cluster_formation."
	return slices.Concat(
		internal("every node stores the metadata on disk", f+"node_type"),
		internal("the seeds agree on one cluster without a lock or a random delay",
			f+"{internal_lock_retries,lock_retry_limit,lock_retry_timeout}",
			f+"randomized_startup_delay_range.{min,max}"),
		internal("a new node keeps trying to reach its seeds, and never gives up to form a cluster of its own",
			f+"{discovery_retry_limit,discovery_retry_interval}"),
		internal("the supported discovery backends need no registration", f+"registration.enabled"),
		internal("Leveret derives the peers from the pod's name and does not call the Kubernetes API", f+"k8s.*"),
		internal("a node needs one inter-node port, and uses the first of the range",
			"distribution.listener.port_range.max"),
		internal("DNS discovery uses only the host name", f+"dns.*"),
		missing("Leveret has no AWS, Consul or etcd peer discovery; use classic_config, dns or k8s",
			f+"{aws,consul,etcd,proxy}.*"),
		internal("Leveret has its own failure detector, which declares a node down within about 15 s", "net_ticktime",
			"cluster_keepalive_interval"),
		internal("a partition heals by itself, without restarting a node",
			"cluster_partition_handling.pause_if_all_down.recover"),
		internal("Leveret does not look for nodes to remove", f+"node_cleanup.interval"),
		harmlessWith(missing("Leveret never removes a node by itself, because that deletes the queues that exist only "+
			"there; run forget_cluster_node", f+"node_cleanup.*"), "true"),
		missing("the unacknowledged messages of consumers on an unreachable node are always redelivered after 10 s",
			"consumer_disconnected_timeout"),
		internal("it tunes the synchronization of RabbitMQ's mirrors, and Leveret replicates with Raft",
			"mirroring_sync_batch_size", "mirroring_sync_max_throughput"),
	)
}

func ignoredLogKeys() []key {
	return internal("it shortens Erlang's crash reports", "log.error_logger_format_depth",
		"log.summarize_process_state")
}

func ignoredWebKeys() []key {
	return slices.Concat(
		internal("it tunes the processes of Erlang's HTTP server",
			"{management.tcp,management.ssl,management.listener.server,prometheus.tcp,prometheus.ssl}.shutdown_timeout"),
		missing("the message totals in the HTTP API include all queues",
			"management_agent.filter_aggregated_queue_metrics_pattern"),
		internal("the aggregated metrics include all queues, as they do in RabbitMQ",
			"prometheus.filter_aggregated_queue_metrics_pattern"),
		internal("it tunes the cache of RabbitMQ's statistics database", "management.db_cache_multiplier"),
		internal("the management UI keeps a session cookie in the browser, never the password",
			"management.credential_encryption_secret"),
		missing("RabbitMQ 3.11 replaced it with management.oauth_client_id and management.oauth_provider_url",
			"management.{uaa_client_id,uaa_location}"),
	)
}

func ignoredLinkKeys() []key {
	const t = "amqp_client.ssl_options."
	return slices.Concat(
		harmlessWith(missing("shovels run whenever the plugin rabbitmq_shovel is enabled", "shovel.operating_mode"),
			"standard"),
		internal("the prefetch count limits the messages in flight for every shovel protocol",
			"shovel.local.max_credit"),
		missing("Leveret has no such shovel setting, and reads static shovels only from advanced.config", "shovel.*"),
		internal(federationInternals, "federation.*"),
		protection("Leveret cannot check whether another broker's certificate is revoked",
			"list only the trusted certificates in "+t+"cacertfile, and remove the setting", []string{"false"},
			t+"crl_check"),
		protection("Leveret cannot apply this restriction to its connections to other brokers",
			"use cacertfile and versions, restrict the algorithms on the other broker, and remove the setting", nil,
			t+"verify_fun", t+"{cacerts,ciphers,eccs,signature_algs,signature_algs_cert,supported_groups}.*"),
		internal("it tunes Erlang's TLS library", t+"{log_alert,log_level}"),
		internal("Leveret never renegotiates a TLS session", t+"secure_renegotiate"),
		internal("each connection uses a new TLS session", t+"reuse_sessions"),
		internal("only a TLS server uses it", t+"fail_if_no_peer_cert"),
		missing("shovels and federation links cannot use an encrypted private key", t+"password"),
		internal("a link uses TLS if its URI starts with amqps://", "amqp_client.ssl_options"),
		missing("shovels and federation links use only cacertfile, certfile, keyfile, sni, verify and versions", t+"*"),
		internal("it tunes Erlang's AMQP client", "amqp_client.*"),
	)
}

func ignoredPluginKeys() []key {
	return slices.Concat(
		missing(amqp10ClientTLS, "amqp10_client.*"),
		missing("several AMQP 1.0 connections can always have the same container ID",
			"sole_connection.{tick_interval,leader_wait_retry_timeout,default_timeout}"),
		missing("Leveret does not call AWS services", "aws.*"),
		missing(noTracing, "tracing.*"),
		protection(noTrustStore, trustStoreFix, nil, "trust_store.*"),
	)
}
