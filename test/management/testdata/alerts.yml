# The cases of each rule in deploy/prometheus/alerts.yml, which TestAlertRules gives to promtool. A case has one of:
#
#   fires     the summary of the only alert at the time "at", which has the given labels, and the annotation queues
#   quiet     why the rule never fires up to that time
#   resolved  why the rule has fired, but no longer does
#
# "at" is 30m unless given, and "interval", the time between samples, 1m. Series omit the prefix rabbitmq_, and have the
# instance "a" and their job. Those of the detailed endpoint are in the virtual host "/".
LeveretNodeDown:
  - {fires: Node a is down or in maintenance mode, labels: &node {job: leveret, instance: a}, series: {up: 1x20 0x10}}
  - {quiet: a restart, series: {up: 1x20 0 0 1x10}}
LeveretPeerUnreachable:
  - fires: A node cannot reach 1 of the other cluster nodes
    labels: &cluster {job: leveret}
    series: {unreachable_cluster_peers_count: 1x30, 'unreachable_cluster_peers_count{instance="b"}': 1x30}
  - {quiet: a restart, series: {unreachable_cluster_peers_count: 0x20 1 1 0x10}}
LeveretMetadataQuorumLost:
  - fires: Node a cannot reach a majority, so declarations and other changes fail there
    labels: *node
    series: {metadata_has_quorum: 1x20 0x10}
  - {quiet: an election, series: {metadata_has_quorum: 1x20 0 1x10}}
LeveretQueueQuorumLost:
  - fires: 1 replicated queues have no quorum or no leader, as seen from at least one node
    queues: "lost (/) "
    labels: *cluster
    series:
      queues_without_quorum: 1x30
      <<: &health
        detailed_queue_available{queue="lost"}: 0x30
        detailed_queue_available{queue="lost",instance="b"}: 0x30
        detailed_queue_replicas{queue="lost"}: 3x30
        detailed_queue_replicas{queue="lost",instance="b"}: 3x30
        detailed_queue_available{queue="single"}: 0x30
        detailed_queue_available{queue="other",cluster="another",instance="c"}: 0x30
        detailed_queue_available{queue="degraded"}: 1x30
        detailed_queue_replicas{queue="degraded"}: 3x30
        detailed_queue_available{queue="healthy"}: 1x30
        detailed_queue_replicas{queue="healthy"}: 3x30
  - {quiet: an election, series: {queues_without_quorum: 0x20 1 0x10}}
LeveretQueueNodeDown:
  - fires: 1 unreplicated queues are unavailable because their node is down
    queues: "single (/) "
    labels: *cluster
    series: {queues_on_down_nodes: 1x30, <<: *health}
  - {quiet: a restart, series: {queues_on_down_nodes: 0x20 1 1 0x10}}
LeveretQueueUnderReplicated:
  - fires: 1 queues have fewer replicas online than they should have
    queues: "degraded (/) "
    labels: *cluster
    series:
      <<: *health
      queues_under_replicated: 1x30
      detailed_queue_replicas_online{queue="lost"}: 1x30
      detailed_queue_replicas_online{queue="degraded"}: 2x30
      detailed_queue_replicas_online{queue="healthy"}: 3x30
  - {quiet: a restart, series: {queues_under_replicated: 0x20 9x3 0x10}}

LeveretMemoryAlarm:
  - {fires: A memory alarm on a blocks all publishers, labels: *node, series: {alarms_memory_used_watermark: 0x29 1}}
  - {quiet: no alarm, series: {alarms_memory_used_watermark: 0x30}}
LeveretDiskAlarm:
  - {fires: A disk alarm on a blocks all publishers, labels: *node, series: {alarms_free_disk_space_watermark: 0x29 1}}
  - {quiet: no alarm, series: {alarms_free_disk_space_watermark: 0x30}}
LeveretFileDescriptorAlarm:
  - fires: Node a refuses new connections for lack of file descriptors
    labels: *node
    series: {alarms_file_descriptor_limit: 0x29 1}
  - {quiet: no alarm, series: {alarms_file_descriptor_limit: 0x30}}
LeveretMemoryHigh:
  - fires: Node a uses more than 80% of its memory watermark
    labels: *node
    series: {process_resident_memory_bytes: 81x30, resident_memory_limit_bytes: 100x30}
  - quiet: just below, and then without a limit
    series: {process_resident_memory_bytes: 79x30, resident_memory_limit_bytes: 100x15 0x15}
LeveretDiskFullWithinFourHours:
  - fires: At the current rate, free space on a is below its limit within four hours
    labels: *node
    series: {disk_space_available_bytes: 300-1x30, disk_space_available_limit_bytes: 50x30}
  - {quiet: full in 15 hours, series: {disk_space_available_bytes: 1000-1x30, disk_space_available_limit_bytes: 50x30}}
LeveretFileDescriptorsHigh:
  - fires: Node a uses more than 80% of its file descriptors
    labels: *node
    series: {process_open_fds: 81x30, process_max_fds: 100x30}
  - {quiet: "just below, and then an unknown limit", series: {process_open_fds: 79x30, process_max_fds: 100x15 0x15}}
LeveretSlowFsync:
  - fires: An fsync on a takes 250ms, which delays confirms
    labels: *node
    series: {io_sync_time_seconds_total: 0+25x30, io_sync_ops_total: 0+100x30}
  - {quiet: "fast, and then idle", series: {io_sync_time_seconds_total: 0+1x15 15x15, io_sync_ops_total: 0+100x15 1500x15}}
LeveretStreamFlushFailing:
  - fires: Node a cannot write or delete the segment files of a stream
    labels: *node
    series: {stream_flush_errors_total: 0+1x30}
  - {quiet: one failure, series: {stream_flush_errors_total: 0x10 1x20}}
LeveretStreamSegmentCorrupt:
  - fires: The background scan on a has found corrupt or unreadable stream messages
    labels: *node
    series: {stream_scan_errors_total: 0 1x30}
  - {quiet: no finding, series: {stream_scan_errors_total: 0x30}}
LeveretBackupOverdue:
  - fires: The last backup of node a is more than 26 hours old
    labels: {<<: *node, scope: cluster}
    series: {'backup_age_seconds{scope="cluster"}': 94000x30, 'backup_age_seconds{scope="node"}': 5x30}
  - fires: The last backup of node a is more than 26 hours old
    labels: {<<: *node, scope: node}
    series: {'backup_age_seconds{scope="node"}': 94000x30}
  - quiet: a recent cluster backup
    series: {'backup_age_seconds{scope="cluster"}': 90000x30, 'backup_age_seconds{scope="node"}': 94000x30}
LeveretBackupMissing:
  - {fires: Node a has never been backed up, labels: *node, at: 27h, interval: 30m, series: {up: 1x30 0 1x30}}
  - quiet: the first backup after a day
    at: 27h
    interval: 30m
    series: {up: 1x60, 'backup_age_seconds{scope="cluster"}': _x48 5x12}
  - quiet: a node with a backup is down
    at: 30h
    interval: 30m
    series: {up: 1 1 0x60, 'backup_age_seconds{scope="node"}': 5 5 stale}
LeveretCertificateExpiring:
  - fires: The TLS certificate for amqp/ssl on a expires in 13.0 days
    labels: &certificate {<<: *node, certificate: amqp/ssl}
    series: {'certificate_expiry_timestamp_seconds{certificate="amqp/ssl"}': 1125000x30}
  - fires: The TLS certificate for amqp/ssl on a has expired
    labels: *certificate
    series: {'certificate_expiry_timestamp_seconds{certificate="amqp/ssl"}': 60x30}
  - {quiet: 15 days are left, series: {'certificate_expiry_timestamp_seconds{certificate="https"}': 1296000x30}}
LeveretArchiveFailing:
  - fires: Node a cannot use an object store, so local data grows or readers wait
    labels: *node
    series: {archive_failures: 1x30}
  - {quiet: a short outage, series: {archive_failures: 0x10 1x5 0x15}}
LeveretExportIncomplete:
  - fires: Node a has removed messages of a stream before they were exported
    labels: *node
    series: {archive_export_missed_messages_total: 0 7x30}
  - {quiet: an old loss, series: {archive_export_missed_messages_total: 7x30}}
LeveretArchiveReadOnly:
  - {fires: "The archive of node a is read-only, so local data grows", labels: *node, series: {archive_read_only: 1x30}}
  - {quiet: resumed after a restore, series: {archive_read_only: 1x10 0x20}}

LeveretQueueWithoutConsumers:
  - fires: Queue q in virtual host / has 3 messages but no consumers
    labels: &queue {job: leveret-queues, vhost: /, queue: q}
    series: # with a failover
      detailed_queue_messages_ready{queue="q"}: 3x24 stale
      detailed_queue_consumers{queue="q"}: 0x24 stale
      detailed_queue_messages_ready{queue="q",instance="b"}: _x25 3x5
      detailed_queue_consumers{queue="q",instance="b"}: _x25 0x5
  - quiet: a deployment, a stream, an offline MQTT session, and Celery's countdowns
    series:
      detailed_queue_messages_ready{queue="q"}: 3x30
      detailed_queue_consumers{queue="q"}: 1x10 0x5 1x15
      detailed_queue_messages_ready{queue="s"}: 3x30
      detailed_queue_consumers{queue="s"}: 0x30
      detailed_queue_info{queue="s",queue_type="rabbit_stream_queue"}: 1x30
      detailed_queue_messages_ready{queue="mqtt-subscription-aqos1"}: 3x30
      detailed_queue_consumers{queue="mqtt-subscription-aqos1"}: 0x30
      detailed_queue_messages_ready{queue="celery_delayed_12"}: 3x30
      detailed_queue_consumers{queue="celery_delayed_12"}: 0x30
LeveretQueueBacklogGrowing:
  - fires: The backlog of queue q in virtual host / has grown to 4000 messages
    labels: *queue
    series: {'detailed_queue_messages_ready{queue="q"}': 1000+100x30}
  - quiet: a backlog that drains, a small one, a stream, an offline MQTT session, and Celery's countdowns
    series:
      detailed_queue_messages_ready{queue="q"}: 9000-100x30
      detailed_queue_messages_ready{queue="small"}: 0+10x30
      detailed_queue_messages_ready{queue="s"}: 1000+100x30
      detailed_queue_info{queue="s",queue_type="rabbit_stream_queue"}: 1x30
      detailed_queue_messages_ready{queue="mqtt-subscription-aqos1"}: 1000+100x30
      detailed_queue_consumers{queue="mqtt-subscription-aqos1"}: 0x30
      detailed_queue_messages_ready{queue="celery_delayed_12"}: 1000+100x30
LeveretQueueWaitingTimeHigh:
  - fires: 25% of the messages of queue q in virtual host / wait more than 5 minutes
    labels: *queue
    series:
      detailed_queue_wait_seconds_bucket{queue="q",le="30"}: 0x30
      detailed_queue_wait_seconds_bucket{queue="q",le="300"}: 0+75x30
      detailed_queue_wait_seconds_count{queue="q"}: 0+100x30
  - quiet: a few slow messages, and a queue whose messages are all scheduled
    series:
      detailed_queue_wait_seconds_bucket{queue="q",le="300"}: 0+95x30
      detailed_queue_wait_seconds_count{queue="q"}: 0+100x30
      detailed_queue_wait_seconds_bucket{queue="scheduled",le="300"}: 0x30
      detailed_queue_wait_seconds_count{queue="scheduled"}: 0x30
LeveretQueueStalled:
  - fires: Queue q in virtual host / has 3 ready messages, but its consumers have taken none for 15 minutes
    labels: *queue
    series: &stalled
      detailed_queue_messages_ready{queue="q"}: 3x30
      detailed_queue_consumers{queue="q"}: 1x30
      detailed_queue_messages_delivered_ack_total{queue="q"}: 5x30
      detailed_queue_messages_delivered_total{queue="q"}: 0x30
      detailed_queue_messages_deliverable{queue="q"}: 1x30
  - quiet: every group waits for its rate or for a retry
    series: {<<: *stalled, 'detailed_queue_messages_deliverable{queue="q"}': 0x30}
  - {quiet: only scheduled messages, series: {<<: *stalled, 'detailed_queue_messages_ready{queue="q"}': 0x30}}
  - {quiet: jobs of 10 minutes, series: {<<: *stalled, 'detailed_queue_messages_delivered_ack_total{queue="q"}': 1x9 2x9 3x9 4}}
  - {quiet: automatic acknowledgement, series: {<<: *stalled, 'detailed_queue_messages_delivered_total{queue="q"}': 0+1x30}}
  - quiet: a pause, and then a rate limit
    series: {<<: *stalled, 'detailed_queue_paused{queue="q"}': 1x15 stale, 'detailed_queue_rate_limited{queue="q"}': 0x15 1x15}
  - {quiet: a stream, series: {<<: *stalled, 'detailed_queue_info{queue="q",queue_type="rabbit_stream_queue"}': 1x30}}
LeveretQueuePaused:
  - fires: Queue q in virtual host / has been paused for more than an hour
    labels: *queue
    at: 61m
    series: {'detailed_queue_paused{queue="q"}': 1x61}
  - {quiet: a short pause, at: 61m, series: {'detailed_queue_paused{queue="q"}': 1x50 stale}}
LeveretQueueFailureRateHigh:
  - fires: 25% of the messages of queue q in virtual host / fail
    labels: *queue
    series:
      detailed_queue_messages_removed_total{queue="q",reason="rejected",outcome="dropped"}: 1+2x30
      detailed_queue_messages_removed_total{queue="q",reason="delivery_limit",outcome="forwarded"}: 1+1x30
      detailed_queue_messages_acked_total{queue="q"}: 0+9x30
  - quiet: 2% fail, a purge, and two failures in an idle queue
    series:
      detailed_queue_messages_removed_total{queue="q",reason="rejected",outcome="dropped"}: 1+2x30
      detailed_queue_messages_removed_total{queue="q",reason="purged",outcome="dropped"}: 1+500x30
      detailed_queue_messages_acked_total{queue="q"}: 0+98x30
      detailed_queue_messages_removed_total{queue="idle",reason="rejected",outcome="dropped"}: 1x15 2x15
      detailed_queue_messages_acked_total{queue="idle"}: 0x30
LeveretUnresolvedFailures:
  - fires: Queue q in virtual host / has 10 unresolved failures
    labels: *queue
    series: # with a failover
      detailed_queue_unresolved_failures{queue="q"}: 0x20 10x6 stale
      detailed_queue_unresolved_failures{queue="q",instance="b"}: _x28 10x2
  - {quiet: replayed within minutes, series: {'detailed_queue_unresolved_failures{queue="q"}': 0x10 10x3 0x20}}
LeveretHistoryStreamMissing:
  - fires: The history stream of queue q in virtual host / does not exist
    labels: *queue
    series: {'detailed_queue_history_stream_missing{queue="q"}': 1x30}
  - {quiet: declared after the policy, series: {'detailed_queue_history_stream_missing{queue="q"}': 1 1 0x30}}
LeveretOfflineMQTTSessionsLarge:
  - fires: 1 offline MQTT sessions in virtual host / have more than 10,000 messages each
    labels: {job: leveret-queues, vhost: /}
    series: &session
      detailed_queue_messages_ready{queue="mqtt-subscription-aqos1"}: 10001x30
      detailed_queue_consumers{queue="mqtt-subscription-aqos1"}: 0x30
  - {quiet: online, series: {<<: *session, 'detailed_queue_consumers{queue="mqtt-subscription-aqos1"}': 1x30}}
LeveretStreamConsumerLagGrowing:
  - fires: A consumer of stream q in virtual host / is 13000 messages behind
    labels: *queue
    series: {'detailed_stream_consumer_max_offset_lag{queue="q"}': 10000+100x30}
  - {quiet: a replay, series: {'detailed_stream_consumer_max_offset_lag{queue="q"}': 90000-100x30}}
LeveretKafkaGroupWithoutMembers:
  - fires: Kafka group g in virtual host / has no members and is 10001 messages behind
    labels: {job: leveret-queues, vhost: /, group: g}
    series: {'detailed_kafka_group_lag{group="g"}': 10001x30, 'detailed_kafka_group_members{group="g"}': 0x30}
  - quiet: a deployment
    series: {'detailed_kafka_group_lag{group="g"}': 10001x30, 'detailed_kafka_group_members{group="g"}': 0x9 1x20}
LeveretKafkaTransactionOpenTooLong:
  - fires: A Kafka transaction has held up the consumers of stream q in virtual host / for 30m 0s
    labels: *queue
    series: {'detailed_kafka_transaction_max_age_seconds{queue="q"}': 0+60x30}
  - {quiet: commits every 10 minutes, series: {'detailed_kafka_transaction_max_age_seconds{queue="q"}': 0+60x10 0+60x10 0+60x10}}
LeveretUnroutableMessagesDropped:
  - fires: Exchange orders in virtual host / dropped messages that matched no binding
    labels: {job: leveret-queues, vhost: /, exchange: orders}
    series: {'detailed_exchange_unroutable_age_seconds{exchange="orders"}': _x28 0+60x2}
  - fires: Exchange amq.default in virtual host / dropped messages that matched no binding
    labels: {job: leveret-queues, vhost: /}
    series: {detailed_exchange_unroutable_age_seconds: 1x30}
  - {quiet: an old drop, series: {'detailed_exchange_unroutable_age_seconds{exchange="orders"}': 600+60x30}}
LeveretMessagesDropped:
  - fires: "Queue q in virtual host / dropped messages: rejected" # its first drop
    labels: {<<: *queue, reason: rejected}
    series: &dropped
      up{job="leveret-queues"}: 1x30
      erlang_uptime_seconds: 9000+60x30
      detailed_queue_messages_removed_total{queue="q",reason="rejected",outcome="dropped"}: _x28 1x2
  - fires: "Queue q in virtual host / dropped messages: expired" # while the node was down
    labels: {<<: *queue, reason: expired}
    series:
      up{job="leveret-queues"}: 1x9 0x18 1 1
      erlang_uptime_seconds: _x29 10 70
      detailed_queue_messages_removed_total{queue="q",reason="expired",outcome="dropped"}: _x29 4 4
  - resolved: no further drop
    series: {<<: *dropped, 'detailed_queue_messages_removed_total{queue="q",reason="rejected",outcome="dropped"}': 1x15 2x15}
  - {quiet: the history has kept the message, series: {<<: *dropped, 'detailed_queue_history_enabled{queue="q"}': 1x30}}
  - quiet: old drops when Prometheus starts or reaches the node again
    series:
      <<: *dropped
      up{job="leveret-queues"}: 1x9 0x9 1x10
      detailed_queue_messages_removed_total{queue="q",reason="rejected",outcome="dropped"}: 3x9 stale _x9 3x10
  - quiet: dead letters, a purge, and Celery's events and remote control
    series:
      up{job="leveret-queues"}: 1x30
      detailed_queue_messages_removed_total{queue="q",reason="rejected",outcome="forwarded"}: 1+1x30
      detailed_queue_messages_removed_total{queue="q",reason="purged",outcome="dropped"}: 1+1x30
      detailed_queue_messages_removed_total{queue="celeryev.4a7d",reason="expired",outcome="dropped"}: 1+1x30
      detailed_queue_messages_removed_total{queue="w@host.celery.pidbox",reason="expired",outcome="dropped"}: 1+1x30
LeveretMessagesParked:
  - fires: "Queue q in virtual host / has 2 parked messages: delivery_limit"
    labels: {<<: *queue, reason: delivery_limit}
    series: {'detailed_queue_messages_parked{queue="q",reason="delivery_limit"}': 2x30}
  - fires: "Exchange later in virtual host / has 2 parked messages: unroutable"
    labels: {job: leveret-queues, vhost: /, exchange: later, reason: unroutable}
    series: {'detailed_queue_messages_parked{exchange="later",reason="unroutable"}': 2x30}
  - {quiet: the target is back, series: {'detailed_queue_messages_parked{queue="q",reason="target_down"}': 2x3 stale}}

LeveretLinkDown:
  - fires: Shovel or federation link s in virtual host / is not running
    labels: {job: leveret-queues, vhost: /, name: s, type: dynamic}
    series:
      detailed_link_info{name="s",type="dynamic",state="failed"}: 1x27 stale
      detailed_link_info{name="s",type="dynamic",state="starting"}: _x28 1x2
  - quiet: running, paused, and a static shovel that has finished
    series:
      detailed_link_info{name="r",type="dynamic",state="running"}: 1x30
      detailed_link_info{name="p",type="dynamic",state="paused"}: 1x30
      detailed_link_info{name="s",type="static",state="stopped"}: 1x30
LeveretLinkBlocked:
  - fires: The destination of link s in virtual host / refuses messages
    labels: {job: leveret-queues, vhost: /, name: s, state: blocked}
    series: {'detailed_link_info{name="s",state="blocked"}': 1x30}
  - {quiet: a short alarm, series: {'detailed_link_info{name="s",state="blocked"}': 1x5 stale}}

LeveretScheduleOverdue:
  - fires: Schedule s in virtual host / cannot publish
    labels: &schedule {job: leveret, vhost: /, schedule: s}
    series: {'schedule_overdue_seconds{vhost="/",schedule="s"}': 0+60x30}
  - {quiet: a failover, series: {'schedule_overdue_seconds{vhost="/",schedule="s"}': 0x10 30 0x20}}
LeveretScheduleRunsMissed:
  - fires: Schedule s in virtual host / has missed a run # first seen after an outage of any length
    labels: *schedule
    series: {'schedule_missed_run_timestamp_seconds{vhost="/",schedule="s"}': _x25 60x5}
  - fires: Schedule s in virtual host / has missed a run # and the next one too
    labels: *schedule
    at: 3h
    interval: 30m
    series: {'schedule_missed_run_timestamp_seconds{vhost="/",schedule="s"}': 60x5 9000}
  - resolved: after an hour, and neither a gap nor a failover repeats it
    at: 3h
    interval: 30m
    series:
      schedule_missed_run_timestamp_seconds{vhost="/",schedule="s"}: 60x3 stale
      schedule_missed_run_timestamp_seconds{vhost="/",schedule="s",instance="b"}: _x5 60 60
  - {quiet: no run was missed, series: {up: 1x30}}
