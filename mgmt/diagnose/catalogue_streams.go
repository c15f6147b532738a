package diagnose

// Parts that several texts share.
const (
	onNode = "node {{.Node}}: "
	// theStream can be in any virtual host, so its finding needs the audience Monitoring.
	theStream    = "stream {{q .stream}} in virtual host {{q .vhost}}"
	streamsInAll = "{{if gt .streams 1}} ({{.streams}} streams in all){{end}}"
	storeFailed  = onNode + "the {{.operation}}{{if .stream}} of " + theStream + "{{end}} failed in the object store " +
		"{{q .store}}: {{.error}}"
	gapInLog = ". The log has the offsets, and this finding ends after a day"

	theTopic          = "topic or super stream {{q .Exchange}} " + inVHost
	missingPartitions = "partition{{if gt .count 1}}s{{end}} {{join .partitions}}{{more .count (len .partitions)}}; " +
		"Kafka clients cannot use a missing partition, and stream clients send keys to other partitions than before"
	formerBinding = "to exchange {{q .Exchange}} with its former binding key ({{index .partitions 0}} by default) and " +
		"the argument x-stream-partition-order = {{index .partitions 0}}"
	advertisedAddress = "the advertised Kafka address of {{join .nodes ` and `}} is {{.address}}, "

	openLongerThan   = "a Kafka transaction of producer {{.producer_id}} has been open for longer than "
	consumersWait    = ", so consumers cannot read from offset {{.first_offset}} on"
	checkTransaction = "run `leveret streams list_kafka_transactions` in the stream's virtual host. If the state is " +
		"Ongoing, check its producer. If it is Unknown, start a majority of the nodes. If it is Hanging, run " +
		"`leveret streams abort_kafka_transaction --stream NAME --producer-id ID`; " +
		"this discards the transaction's records in that stream"
)

// failedRead is worse than other failures of a store, because a consumer is waiting.
var failedRead = Cases{"read": {Severity: Bad}}

// streamKinds are the findings about streams, Kafka and the archive.
var streamKinds = []Kind{
	{Code: "stream_messages_lost", Severity: Bad, Title: "Stream messages lost", Audience: Monitoring,
		Key: []string{"vhost", "stream"},
		Text: "consumers of " + theStream + " wait at the offsets {{.first_offset}} to {{.last_offset}}, whose " +
			"messages are corrupt or missing",
		Fix: "check the disk, and restore a backup; to continue without these messages, run `{{.command}}`",
		When: "Consumers wait at [corrupt or missing messages](../guides/streams.md#corrupt-and-orphaned-files) of a " +
			"stream",
		Advice: "Restore a backup, or run `leveret streams skip_lost_messages`"},
	{Code: "compaction_stuck", Severity: Warn, Title: "Compaction stuck", Audience: Monitoring,
		Key: []string{"replica"},
		Text: theStream + " cannot be compacted on node {{.replica}}, so all replicas keep their tombstones: " +
			"{{.error}}",
		Fix: "start that node, or free 8 MiB more than one segment on its disk, and compaction continues; if the " +
			"only replica is corrupt, restore a backup, or remove the corrupt messages with retention, which also " +
			"deletes all older messages",
		When: "A replica of a [compacted stream](../guides/compaction.md) is unreachable or paused after a recovery, " +
			"or its last pass has failed. Each leader names one stream for each such node",
		Advice: "Start its node, or fix [the cause](compaction.md#edge-cases)"},
	{Code: "compaction_archived", Severity: Warn, Title: "Archived stream not compacted", Audience: Monitoring,
		Text: theStream + " is not compacted, because it has an archive",
		Fix: "turn off compaction, or replace the policy key archive by export and let the archived messages " +
			"expire; that deletes them permanently, even the latest of a key, and starts compaction",
		When: "A stream is not compacted, because it has an archive",
		Advice: "Turn off compaction, or use `export` instead of `archive`. **Compaction starts only after retention " +
			"has deleted the archived messages**"},
	{Code: "compaction_inactive", Severity: Warn, Title: "Compaction inactive", Audience: Monitoring,
		Text: theStream + " is not compacted, because its setting has not started the compactors",
		Fix: "set stream-compaction in a policy; compaction then permanently deletes all " +
			"but the latest message of each key",
		When: "The definition of a compacted topic was imported into a build without compaction",
		Advice: "Set the key in a policy. **Compaction deletes all but the latest message of " +
			"each key**"},
	{Code: "partition_lost", Severity: Bad, Title: "Partition lost", Shared: true,
		Text: theTopic + " has no stream for " + missingPartitions,
		Fix: "declare the stream of partition {{index .partitions 0}} again if it was deleted, and bind it " +
			formerBinding + ". A new stream is empty; only a backup has the deleted messages",
		When: "A partition of a topic or super stream has no stream. Deleting the last of several partitions leaves " +
			"a smaller topic, and is not reported",
		Advice: "Declare and bind the stream as the finding says"},
	{Code: "partition_unbound", Severity: Bad, Title: "Partition unbound", Shared: true,
		Text:   theTopic + " has no binding for " + missingPartitions,
		Fix:    "bind stream {{q .stream}} " + formerBinding,
		When:   "A partition of a topic or super stream has no binding",
		Advice: "Bind the stream as the finding says"},
	{Code: "partition_misnumbered", Severity: Bad, Title: "Partitions misnumbered", Shared: true,
		Text: theTopic + " has misnumbered partitions, which Kafka clients cannot use: {{.error}}",
		Fix:  "replace the binding, so that each stream has its own x-stream-partition-order, counting from 0",
		When: "A partition of a topic or super stream has a wrong `x-stream-partition-order`"},
	{Code: "kafka_listener", Severity: Bad, Title: "No Kafka listener", Audience: Monitoring, Shared: true,
		Key: []string{"leader"},
		Text: "node {{.leader}} leads streams but has no open {{.listener}}, so Kafka clients cannot use these " +
			"partitions",
		Fix: "enable the plugin leveret_kafka on {{.leader}} with the same kinds of kafka.listeners as on the other " +
			"nodes; if the node is in maintenance mode, revive it",
		When:   "A node leads streams, but lacks a kind of Kafka listener that another node has",
		Advice: "[Enable the plugin](../guides/kafka.md#in-a-cluster) on every node"},
	{Code: "kafka_address", Severity: Bad, Title: "Unusable Kafka address", Audience: Monitoring, Shared: true,
		Key: []string{"address", "nodes", "error"},
		Text: advertisedAddress + "but Kafka clients must reach each node separately, and not through one load " +
			"balancer address",
		Fix: "set kafka.advertised_host and kafka.advertised_port, or their TLS forms, to an address at which " +
			"clients reach only that node; then restart the node",
		Cases: Cases{
			"unspecified": {Text: advertisedAddress + "which stands for all interfaces and is not an address to " +
				"connect to"},
			"certificate": {Severity: Warn, Text: "Kafka clients that verify host names reject node {{.Node}} at its " +
				"advertised TLS address {{.address}}: {{.error}}",
				Fix: "add the host to the certificate, or set kafka.advertised_tls_host to a name in it and restart " +
					"the node"},
		},
		When: "A node advertises `0.0.0.0`, the address of another node, or a TLS host that its certificate does not " +
			"name",
		Advice: "Correct the [advertised address](../guides/kafka.md#advertised-addresses)"},
	{Code: "long_transaction", Severity: Warn, Title: "Long transaction",
		Text: openLongerThan + "5 minutes" + consumersWait,
		Fix:  checkTransaction,
		When: "A Kafka transaction has held up a stream's consumers for over 5 minutes. It hangs, or has a long " +
			"timeout",
		Advice: "Check its [state](protocols.md#kafka-transaction-api) with `leveret streams " +
			"list_kafka_transactions`, and its producer"},
	{Code: "hanging_transaction", Severity: Bad, Title: "Hanging transaction",
		Text: openLongerThan + "any timeout allows" + consumersWait,
		Fix:  checkTransaction,
		Cases: Cases{
			"lost": {Text: "a recovery may have lost the aborts of Kafka transactions, so consumers and compaction " +
				"wait at offset {{.first_offset}}",
				Fix: "run `leveret streams list_kafka_transactions` in the stream's virtual host. For each producer " +
					"with outcome_lost, run `leveret streams commit_kafka_transaction --stream NAME --producer-id " +
					"ID`, which can deliver aborted records, or abort_kafka_transaction, which can discard committed " +
					"records"},
		},
		When: "A Kafka transaction has held up a stream's consumers for over 61 minutes, which no timeout allows, or " +
			"a recovery has lost its outcome",
		Advice: "Check its [state](protocols.md#kafka-transaction-api) with `leveret streams " +
			"list_kafka_transactions`. Aborting it discards its records"},
	{Code: "aborted_transactions", Severity: Warn, Title: "Many aborted transactions",
		Text: "the stream stores {{.aborts}} aborted Kafka transactions, and refuses new transactions at {{.limit}}",
		Fix: "find out why the producers abort, and remove the oldest records with a shorter retention or with " +
			"DeleteRecords; this also deletes the committed records among them",
		When: "A stream stores 80% of the 4,194,304 aborted Kafka transactions at which it refuses new ones"},
	{Code: "archive_access_denied", Severity: Warn, Title: "Archive access denied", Audience: Monitoring,
		Key:  []string{"store"},
		Text: storeFailed,
		Fix: "correct the credentials in archive.{{.store}}.*, or allow them to list the bucket and to get, put and " +
			"delete its objects",
		Cases:  failedRead,
		When:   "Wrong or expired credentials, missing permissions, or a wrong clock",
		Advice: "Correct the [credentials](archive.md#credentials) or their permissions"},
	{Code: "archive_bucket_not_found", Severity: Warn, Title: "Archive bucket missing", Audience: Monitoring,
		Key:  []string{"store"},
		Text: storeFailed,
		Fix: "create the bucket, or correct archive.{{.store}}.bucket and archive.{{.store}}.region and restart the " +
			"node",
		Cases:  failedRead,
		When:   "The bucket does not exist, or is in another region",
		Advice: "Create it, or correct `bucket` and `region`"},
	{Code: "archive_throttled", Severity: Warn, Title: "Archive throttled", Audience: Monitoring,
		Key:  []string{"store"},
		Text: storeFailed,
		Fix: "the node retries with a backoff; if this lasts, raise the request limit of the store at " +
			"archive.{{.store}}.endpoint",
		Cases:  failedRead,
		When:   "The store limits the request rate",
		Advice: "Raise the store's limit"},
	{Code: "archive_unreachable", Severity: Warn, Title: "Archive unreachable", Audience: Monitoring,
		Key:    []string{"store"},
		Text:   storeFailed,
		Fix:    "check the store, the network and archive.{{.store}}.endpoint; the node retries by itself",
		Cases:  failedRead,
		When:   "An outage, a timeout, a truncated download or an untrusted certificate",
		Advice: "Check the store, the network and `cacertfile`"},
	{Code: "archive_object_corrupt", Severity: Warn, Title: "Archive object corrupt", Audience: Monitoring,
		Key:  []string{"store"},
		Text: storeFailed,
		Fix: "restore the object from a backup or an earlier version in archive.{{.store}}.bucket; readers wait at " +
			"its messages until then",
		Cases:  failedRead,
		When:   "An object is truncated or has a wrong checksum",
		Advice: "Restore the object"},
	{Code: "archive_object_not_found", Severity: Warn, Title: "Archive object missing", Audience: Monitoring,
		Key:  []string{"store"},
		Text: storeFailed,
		Fix: "check archive.{{.store}}.bucket and archive.{{.store}}.prefix, or restore the object; readers wait at " +
			"its messages until then. If it is permanently lost, start them at a later offset, or lower the stream's " +
			"retention",
		Cases:  failedRead,
		When:   "An object was deleted, or `bucket` or `prefix` has changed",
		Advice: "Restore the object or the setting"},
	{Code: "archive_object_in_cold_storage", Severity: Warn, Title: "Archive object in cold storage",
		Audience: Monitoring, Key: []string{"store"},
		Text: storeFailed,
		Fix: "restore the object to a readable storage class, and remove the lifecycle rule of " +
			"archive.{{.store}}.bucket that moves it",
		Cases:  failedRead,
		When:   "A lifecycle rule has moved an object to a class such as Glacier",
		Advice: "Restore the object, and remove the rule"},
	{Code: "archive_not_configured", Severity: Warn, Title: "Unknown object store", Audience: Monitoring,
		Key:  []string{"store"},
		Text: storeFailed,
		Fix: "add archive.{{.store}}.* to the node's configuration and restart the node, or correct the name in the " +
			"policy",
		Cases:  failedRead,
		When:   "A policy or an archived object names a store that the node's configuration lacks",
		Advice: "Add the store to every node, or correct the policy"},
	{Code: "archive_failed", Severity: Warn, Title: "Archive error", Audience: Monitoring, Key: []string{"store"},
		Text:   storeFailed,
		Fix:    "check the node's log and the log of the store at archive.{{.store}}.endpoint",
		Cases:  failedRead,
		When:   "Any other error of an object store",
		Advice: "See the error in the finding"},
	{Code: "archive_backlog", Severity: Warn, Title: "Archive backlog", Audience: Monitoring,
		Text: onNode + "{{.messages}} messages of " + theStream + "{{if .others}}, and {{.others}} of other " +
			"streams,{{end}} are waiting for the archive or the export, so local retention cannot delete them",
		Fix:  "fix the other findings about the archive, or give the store more bandwidth; watch the free disk space",
		When: "Messages cannot leave the disk, because an upload or export fails, or the archive is read-only"},
	{Code: "archive_export_gap", Severity: Warn, Title: "Export incomplete", Audience: Monitoring,
		Text: onNode + theStream + " has lost {{.lost}} messages before their export, most recently at " +
			"{{time .last_at}}" + streamsInAll,
		Fix: "raise the stream's retention, or remove archive-overflow: drop-head from its policy" + gapInLog,
		Cases: Cases{
			"deleted": {Fix: "before you delete a stream, run `leveret streams flush_export`" + gapInLog},
		},
		When:   "The export has missed messages within the last 24 hours",
		Advice: "Raise the retention, or remove `archive-overflow: drop-head`"},
	{Code: "archive_stream_full", Severity: Bad, Title: "Stream full", Audience: Monitoring,
		Text: onNode + theStream + " refuses publishes, because it has reached its size limit and a store lacks its " +
			"oldest messages" + streamsInAll,
		Fix:  "fix the other findings about the archive, give the store more bandwidth, or raise max-length-bytes",
		When: "`archive-overflow` refuses publishes"},
	{Code: "archive_policy_removed", Severity: Warn, Title: "Archive policy removed", Audience: Monitoring,
		Text: onNode + theStream + " has lost the policy key archive or export. Its retention is paused, and will " +
			"delete archived or unexported messages at {{time .resumes_at}}" + streamsInAll,
		Fix: "restore the policy to keep the messages; to delete them now, set max-length-bytes in an operator " +
			"policy",
		When: "Retention is [paused](../guides/archive.md#change-or-remove-the-store), and will then delete archived " +
			"or unexported messages"},
	{Code: "archive_limited_by_argument", Severity: Note, Title: "Archive limited by an argument", Audience: Monitoring,
		Key: []string{"conflicts"},
		Text: onNode + theStream + " has the argument x-{{.key}}, which also deletes its archived messages" +
			streamsInAll,
		Fix: "set {{.key}} in the policy that sets archive; a lower argument then limits only the local disk",
		Cases: Cases{
			"conflict": {Severity: Warn},
		},
		When: "`x-max-age` or `x-max-length-bytes` also limits the archive. If the policy sets no limit, this is a " +
			"note, which `doctor` omits",
		Advice: "Set that key in the policy"},
	{Code: "archive_read_only", Severity: Warn, Title: "Archive read-only", Audience: Monitoring,
		Text: onNode + "the archive is read-only, so no messages are archived or exported, and the local disk keeps " +
			"them. The data was restored, was recovered with force_boot, or is older than the archive",
		Fix: "make sure that no other copy of this node or cluster ever runs again, then run `leveret ctl " +
			"resume_archive`",
		When:   "A restore, `force_boot`, or a copy of the node that uses the same objects",
		Advice: "[Resume the archive](../guides/archive.md#read-only-mode)"},
}
