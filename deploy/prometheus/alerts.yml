# Alert rules for Leveret. They need the two scrape jobs of prometheus.yml.
#
# Rules about the cluster or a queue aggregate "without (instance)", so that they fire once and
# continue across a leader change. If your targets have more labels that differ between nodes, such
# as pod, add them to those lists.
groups:
  - name: leveret-cluster
    rules:
      - alert: LeveretNodeDown
        expr: up{job="leveret"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Node {{ $labels.instance }} is down or in maintenance mode"
          next_step: "Start the node, or read its log if it is running. `leveret upgrade revive` ends maintenance mode."

      - alert: LeveretPeerUnreachable
        expr: max without (instance) (rabbitmq_unreachable_cluster_peers_count) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "A node cannot reach {{ $value }} of the other cluster nodes"
          next_step: "Run `leveret ctl cluster_status`. If all nodes are running, check the network between them."

      - alert: LeveretMetadataQuorumLost
        expr: rabbitmq_metadata_has_quorum == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Node {{ $labels.instance }} cannot reach a majority, so declarations and other changes fail there"
          next_step: "Start the nodes that are down, or restore the network between the nodes."

      # One node can have thousands of queues, so the next three rules fire once and name up to ten of them. If you
      # scrape several clusters, they tell them apart by the target label "cluster".
      - alert: LeveretQueueQuorumLost
        expr: max without (instance) (rabbitmq_queues_without_quorum) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} replicated queues have no quorum or no leader, as seen from at least one node"
          queues: >-
            {{ range printf `topk(10, group by (vhost, queue) (rabbitmq_detailed_queue_available{cluster=%q} == 0
            and rabbitmq_detailed_queue_replicas))` $labels.cluster
            | query | sortByLabel "queue" }}{{ .Labels.queue }} ({{ .Labels.vhost }}) {{ end }}
          next_step: >-
            Start the nodes that are down, or restore the network between the nodes.
            GET /api/queues?availability=down lists the queues.

      - alert: LeveretQueueNodeDown
        expr: max without (instance) (rabbitmq_queues_on_down_nodes) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} unreplicated queues are unavailable because their node is down"
          queues: >-
            {{ range printf `topk(10, group by (vhost, queue) (rabbitmq_detailed_queue_available{cluster=%q} == 0
            unless rabbitmq_detailed_queue_replicas))` $labels.cluster
            | query | sortByLabel "queue" }}{{ .Labels.queue }} ({{ .Labels.vhost }}) {{ end }}
          next_step: "Start the node. GET /api/queues?availability=down lists the queues."

      - alert: LeveretQueueUnderReplicated
        expr: max without (instance) (rabbitmq_queues_under_replicated) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} queues have fewer replicas online than they should have"
          queues: >-
            {{ range printf `topk(10, group by (vhost, queue) (rabbitmq_detailed_queue_available{cluster=%q} == 1
            and rabbitmq_detailed_queue_replicas_online < rabbitmq_detailed_queue_replicas))` $labels.cluster
            | query | sortByLabel "queue" }}{{ .Labels.queue }} ({{ .Labels.vhost }}) {{ end }}
          next_step: >-
            Start the nodes that are down, and stop no other node until the replicas are in sync.
            GET /api/queues?availability=degraded lists the queues.

  - name: leveret-resources
    rules:
      - alert: LeveretMemoryAlarm
        expr: rabbitmq_alarms_memory_used_watermark == 1
        labels: {severity: critical}
        annotations:
          summary: "A memory alarm on {{ $labels.instance }} blocks all publishers"
          next_step: "Let consumers drain the longest queues, or raise vm_memory_high_watermark."

      - alert: LeveretDiskAlarm
        expr: rabbitmq_alarms_free_disk_space_watermark == 1
        labels: {severity: critical}
        annotations:
          summary: "A disk alarm on {{ $labels.instance }} blocks all publishers"
          next_step: "Free space on the volume of the data directory, enlarge it, or let consumers drain the longest queues."

      - alert: LeveretFileDescriptorAlarm
        expr: rabbitmq_alarms_file_descriptor_limit == 1
        labels: {severity: critical}
        annotations:
          summary: "Node {{ $labels.instance }} refuses new connections for lack of file descriptors"
          next_step: "Look for a connection leak with `leveret ctl list_connections`, or raise the open file limit."

      - alert: LeveretMemoryHigh
        expr: rabbitmq_process_resident_memory_bytes > 0.8 * (rabbitmq_resident_memory_limit_bytes > 0)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} uses more than 80% of its memory watermark"
          next_step: "Run `leveret diagnostics memory_breakdown`, and let consumers drain the longest queues."

      - alert: LeveretDiskFullWithinFourHours
        expr: >-
          predict_linear(rabbitmq_disk_space_available_bytes[1h], 4 * 3600)
          < rabbitmq_disk_space_available_limit_bytes
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "At the current rate, free space on {{ $labels.instance }} is below its limit within four hours"
          next_step: "Enlarge the volume, let consumers drain the longest queues, or shorten the retention of streams."

      - alert: LeveretFileDescriptorsHigh
        expr: rabbitmq_process_open_fds > 0.8 * (rabbitmq_process_max_fds > 0)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} uses more than 80% of its file descriptors"
          next_step: "Look for a connection leak with `leveret ctl list_connections`, or raise the open file limit."

      - alert: LeveretSlowFsync
        expr: rate(rabbitmq_io_sync_time_seconds_total[5m]) / rate(rabbitmq_io_sync_ops_total[5m]) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "An fsync on {{ $labels.instance }} takes {{ $value | humanizeDuration }}, which delays confirms"
          next_step: "Check the volume of the data directory and its I/O limits."

      - alert: LeveretStreamFlushFailing
        expr: increase(rabbitmq_stream_flush_errors_total[5m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} cannot write or delete the segment files of a stream"
          next_step: "Check the node's log, and the free space and permissions of its data directory."

      # A pass starts at most once a day, so a shorter window would resolve the alert while the file is still corrupt.
      - alert: LeveretStreamSegmentCorrupt
        expr: increase(rabbitmq_stream_scan_errors_total[25h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "The background scan on {{ $labels.instance }} has found corrupt or unreadable stream messages"
          next_step: >-
            Find the stream in the node's log, and check the disk. A corrupt replica is rebuilt from the other replicas.
            Restore an unreplicated stream from a backup.

      - alert: LeveretBackupOverdue
        expr: (rabbitmq_backup_age_seconds{scope="cluster"} or ignoring (scope) rabbitmq_backup_age_seconds) > 26 * 3600
        labels: {severity: warning}
        annotations:
          summary: "The last backup of node {{ $labels.instance }} is more than 26 hours old"
          next_step: "Check the job that runs `leveret ctl backup_cluster`, and search the logs for `backup failed`."

      # A node without a backup has no age. The ranges keep a restart from beginning the 26 hours again.
      - alert: LeveretBackupMissing
        expr: >-
          max_over_time(up{job="leveret"}[1h]) == 1
          unless on (job, instance) last_over_time(rabbitmq_backup_age_seconds[2h])
        for: 26h
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} has never been backed up"
          next_step: "Run `leveret ctl backup_cluster` every day. If a job does that, search the logs for `backup failed`."

      - alert: LeveretCertificateExpiring
        expr: (rabbitmq_certificate_expiry_timestamp_seconds - time()) / 86400 < 14
        labels: {severity: warning}
        annotations:
          summary: >-
            The TLS certificate for {{ $labels.certificate }} on {{ $labels.instance }}
            {{ if gt $value 0.0 }}expires in {{ printf "%.1f" $value }} days{{ else }}has expired{{ end }}
          next_step: "Replace the certificate file. If the alert continues, check the node's log, and restart the node."

      - alert: LeveretArchiveFailing
        expr: rabbitmq_archive_failures > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} cannot use an object store, so local data grows or readers wait"
          next_step: "Run `leveret doctor` for the store and the cause."

      - alert: LeveretExportIncomplete
        expr: increase(rabbitmq_archive_export_missed_messages_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} has removed messages of a stream before they were exported"
          next_step: "Run `leveret doctor` for the stream. The node's log has the offsets."

      - alert: LeveretArchiveReadOnly
        expr: rabbitmq_archive_read_only == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The archive of node {{ $labels.instance }} is read-only, so local data grows"
          next_step: "Once the original node or cluster is permanently stopped, run `leveret ctl resume_archive`."

  - name: leveret-queues
    rules:
      # Streams are exempt from the next two rules, because consuming does not remove their messages.
      # So are the sessions of offline MQTT clients, which have one rule for all of them, and the queues in which
      # Celery's countdown tasks wait.
      - alert: LeveretQueueWithoutConsumers
        expr: >-
          max without (instance) (rabbitmq_detailed_queue_messages_ready{queue!~"mqtt-subscription-.*|celery_delayed_[0-9]+"}) > 0
          and max without (instance) (rabbitmq_detailed_queue_consumers) == 0
          unless on (job, vhost, queue) rabbitmq_detailed_queue_info{queue_type="rabbit_stream_queue"}
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Queue {{ $labels.queue }} in virtual host {{ $labels.vhost }} has {{ $value }} messages but no consumers"
          next_step: >-
            Start the consuming application, or resume the queue's link if it is paused.
            If this is a dead-letter queue, fix the cause and redrive the messages.

      - alert: LeveretQueueBacklogGrowing
        expr: >-
          max without (instance) (rabbitmq_detailed_queue_messages_ready{queue!~"celery_delayed_[0-9]+"}) > 1000
          and max without (instance) (rabbitmq_detailed_queue_messages_ready)
            > max without (instance) (rabbitmq_detailed_queue_messages_ready offset 5m)
          unless on (job, vhost, queue) rabbitmq_detailed_queue_info{queue_type="rabbit_stream_queue"}
          unless on (job, vhost, queue) rabbitmq_detailed_queue_consumers{queue=~"mqtt-subscription-.*"} == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The backlog of queue {{ $labels.queue }} in virtual host {{ $labels.vhost }} has grown to {{ $value }} messages"
          next_step: "Add consumers or speed them up. `leveret queues explain` shows what limits them."

      # Only queues with history-stream or time-histograms measure the wait, which begins when a scheduled message is due.
      # The bounds of the buckets include 10, 30, 60, 300 and 1800 seconds.
      - alert: LeveretQueueWaitingTimeHigh
        expr: >-
          1 - sum without (instance, le) (rate(rabbitmq_detailed_queue_wait_seconds_bucket{le=~"300(.0)?"}[10m]))
            / sum without (instance) (rate(rabbitmq_detailed_queue_wait_seconds_count[10m])) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the messages of queue {{ $labels.queue }} in virtual host {{ $labels.vhost }} wait more than 5 minutes"
          next_step: "Add consumers or speed them up. `leveret queues explain` shows what limits them."

      # The rule above sees a message only when it is delivered. Scheduled and retrying messages are not ready, and
      # those of a group that waits for its rate or for a retry are not deliverable.
      - alert: LeveretQueueStalled
        expr: >-
          max without (instance) (rabbitmq_detailed_queue_messages_ready) > 0
          and max without (instance) (rabbitmq_detailed_queue_consumers) > 0
          and sum without (instance) (
            rate(rabbitmq_detailed_queue_messages_delivered_ack_total[5m])
            + rate(rabbitmq_detailed_queue_messages_delivered_total[5m])) == 0
          unless on (job, vhost, queue) rabbitmq_detailed_queue_info{queue_type="rabbit_stream_queue"}
          unless max without (instance) (rabbitmq_detailed_queue_paused)
          unless max without (instance) (rabbitmq_detailed_queue_rate_limited) == 1
          unless max without (instance) (rabbitmq_detailed_queue_messages_deliverable) == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Queue {{ $labels.queue }} in virtual host {{ $labels.vhost }} has {{ $value }} ready messages, but its consumers have taken none for 15 minutes"
          next_step: "Restart the consumers that are stuck, or add more. `leveret queues explain` shows what limits them."

      - alert: LeveretQueuePaused
        expr: max without (instance) (rabbitmq_detailed_queue_paused)
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Queue {{ $labels.queue }} in virtual host {{ $labels.vhost }} has been paused for more than an hour"
          next_step: "Run `leveret queues resume`, or silence this alert."

      # The value is failed / (failed + acknowledged), from five failures on.
      - alert: LeveretQueueFailureRateHigh
        expr: >-
          1 / (1 + sum without (instance) (increase(rabbitmq_detailed_queue_messages_acked_total[10m]))
            / (sum without (instance, reason, outcome) (increase(
              rabbitmq_detailed_queue_messages_removed_total{reason=~"rejected|delivery_limit"}[10m])) >= 5)) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the messages of queue {{ $labels.queue }} in virtual host {{ $labels.vhost }} fail"
          next_step: "Read the consumers' logs. Pause the queue while you fix the cause, then replay or redrive the failed messages."

      - alert: LeveretUnresolvedFailures
        expr: max without (instance) (rabbitmq_detailed_queue_unresolved_failures) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Queue {{ $labels.queue }} in virtual host {{ $labels.vhost }} has {{ $value }} unresolved failures"
          next_step: "Run `leveret queues list_failures` on the queue's history stream. Fix the cause, then replay or dismiss the tasks."

      - alert: LeveretHistoryStreamMissing
        expr: max without (instance) (rabbitmq_detailed_queue_history_stream_missing) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The history stream of queue {{ $labels.queue }} in virtual host {{ $labels.vhost }} does not exist"
          next_step: "Run `leveret doctor` for the stream's name, and declare it. The queue keeps only a limited number of finished tasks."

      - alert: LeveretOfflineMQTTSessionsLarge
        expr: >-
          count without (instance, queue) (
            rabbitmq_detailed_queue_messages_ready{queue=~"mqtt-subscription-.*"} > 10000
            and rabbitmq_detailed_queue_consumers == 0)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} offline MQTT sessions in virtual host {{ $labels.vhost }} have more than 10,000 messages each"
          next_step: "Delete the sessions of retired clients, or limit all sessions by a policy with max-length or message-ttl."

      # A consumer that replays a stream has a high lag too, but its lag falls.
      - alert: LeveretStreamConsumerLagGrowing
        expr: >-
          max without (instance) (rabbitmq_detailed_stream_consumer_max_offset_lag) > 10000
          and max without (instance) (rabbitmq_detailed_stream_consumer_max_offset_lag)
            > max without (instance) (rabbitmq_detailed_stream_consumer_max_offset_lag offset 5m)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A consumer of stream {{ $labels.queue }} in virtual host {{ $labels.vhost }} is {{ $value }} messages behind"
          next_step: "Find the consumer on the stream's page in the management UI. Speed it up before retention removes unread messages."

      # The rule above covers the groups that have members.
      - alert: LeveretKafkaGroupWithoutMembers
        expr: >-
          max without (instance) (rabbitmq_detailed_kafka_group_lag) > 10000
          and max without (instance) (rabbitmq_detailed_kafka_group_members) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Kafka group {{ $labels.group }} in virtual host {{ $labels.vhost }} has no members and is {{ $value }} messages behind"
          next_step: "Start the group's consumers before retention removes unread messages, or delete the group."

      # Raise the threshold if a job commits less often, as Flink does with a longer checkpoint interval.
      - alert: LeveretKafkaTransactionOpenTooLong
        expr: max without (instance) (rabbitmq_detailed_kafka_transaction_max_age_seconds) > 900
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A Kafka transaction has held up the consumers of stream {{ $labels.queue }} in virtual host {{ $labels.vhost }} for {{ $value | humanizeDuration }}"
          next_step: "Run `leveret streams list_kafka_transactions`. Restart the producer, or abort the transaction, which discards its records."

      # The metric leaves out broadcasts without listeners, such as Celery's events and remote control.
      - alert: LeveretUnroutableMessagesDropped
        expr: min without (instance) (rabbitmq_detailed_exchange_unroutable_age_seconds) < 300
        labels: {severity: warning}
        annotations:
          summary: 'Exchange {{ or $labels.exchange "amq.default" }} in virtual host {{ $labels.vhost }} dropped messages that matched no binding'
          next_step: "Run `leveret doctor` for the routing key, then bind a queue or set an alternate exchange."

      # A queue's counter appears with its first drop, which increase() cannot see, so the rule compares it with the
      # scrape of five minutes ago. A history keeps failed messages, and Celery lets its events and remote
      # control messages expire.
      - alert: LeveretMessagesDropped
        expr: >-
          group without (instance, outcome) (
            rabbitmq_detailed_queue_messages_removed_total{
              outcome="dropped", reason=~"rejected|expired|maxlen|delivery_limit", queue!~"celeryev[.].*|.*[.]pidbox"}
            unless (rabbitmq_detailed_queue_messages_removed_total == rabbitmq_detailed_queue_messages_removed_total offset 5m)
            and on (instance) (up{job="leveret-queues"} offset 5m == 1 or rabbitmq_erlang_uptime_seconds < 300)
            unless on (instance, vhost, queue) rabbitmq_detailed_queue_history_enabled == 1)
        labels: {severity: warning}
        annotations:
          summary: "Queue {{ $labels.queue }} in virtual host {{ $labels.vhost }} dropped messages: {{ $labels.reason }}"
          next_step: "Give the queue a dead-letter exchange or a history stream."

      - alert: LeveretMessagesParked
        expr: max without (instance) (rabbitmq_detailed_queue_messages_parked) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ with $labels.exchange }}Exchange {{ . }}{{ else }}Queue {{ $labels.queue }}{{ end }} in virtual host
            {{ $labels.vhost }} has {{ $value }} parked messages: {{ $labels.reason }}
          next_step: "Run `leveret doctor` for the cause, fix it, then redrive or purge the messages that stay parked."

  # The label name is a shovel, or a federated exchange or queue. A paused link fires none of these rules.
  - name: leveret-links
    rules:
      # A static shovel is also stopped when it has finished.
      - alert: LeveretLinkDown
        expr: >-
          max without (instance, state) (
            rabbitmq_detailed_link_info{state=~"starting|failed|stopped|waiting"}
            unless rabbitmq_detailed_link_info{type="static", state="stopped"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Shovel or federation link {{ $labels.name }} in virtual host {{ $labels.vhost }} is not running"
          next_step: "Run `leveret doctor`, or open the link's page in the management UI, for its last error."

      - alert: LeveretLinkBlocked
        expr: max without (instance) (rabbitmq_detailed_link_info{state="blocked"})
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The destination of link {{ $labels.name }} in virtual host {{ $labels.vhost }} refuses messages"
          next_step: "Run `leveret doctor` for the cause: an alarm, a full queue or a missing binding."

  - name: leveret-schedules
    rules:
      - alert: LeveretScheduleOverdue
        expr: max without (instance) (rabbitmq_schedule_overdue_seconds) > 300
        labels: {severity: warning}
        annotations:
          summary: "Schedule {{ $labels.schedule }} in virtual host {{ $labels.vhost }} cannot publish"
          next_step: "Run `leveret ctl list_schedules` for the cause."

      # Fires for an hour from when Prometheus learns of the run, however long the outage was, or until a run is published.
      - alert: LeveretScheduleRunsMissed
        expr: >-
          max without (instance) (rabbitmq_schedule_missed_run_timestamp_seconds)
          unless max without (instance) (rabbitmq_schedule_missed_run_timestamp_seconds)
            == max without (instance) (max_over_time(rabbitmq_schedule_missed_run_timestamp_seconds[1d] offset 1h))
        labels: {severity: warning}
        annotations:
          summary: "Schedule {{ $labels.schedule }} in virtual host {{ $labels.vhost }} has missed a run"
          next_step: "Run `leveret ctl list_schedules` for the cause, and `run_schedule` to make up for the run."
