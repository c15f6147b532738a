package diagnose

// Parts that several texts share.
const (
	freeDisk   = "free up space on the data directory's disk"
	freeMemory = "{{with .largest}}{{.fix}}{{else}}let consumers catch up, or raise vm_memory_high_watermark{{end}}"
	moreFiles  = "raise the open file limit (LimitNOFILE, ulimit -n), or reduce the number of connections"
)

// doctorKinds are the findings that "leveret doctor" makes itself, also when the node is not running.
var doctorKinds = []Kind{
	{Code: "not_running", Severity: Bad, Title: "Node not running",
		Text: "the node with data directory {{.dir}} is not running",
		Fix:  "start it with {{.command}}",
		Cases: Cases{
			"no_data": {Text: "no node is running, and {{.dir}} contains no node data",
				Fix: "start a node with {{.command}}, or pass the node's data directory with --data-dir"},
			"port": {Text: "no running node uses {{.dir}}, but a process listens on port {{.port}}",
				Fix: "{{.fix}}"},
			"remote": {Text: "node {{.node}} does not respond: {{.error}}",
				Fix: "{{.fix}}"},
			"uri": {Text: "no node responds at {{.uri}}: {{.error}}",
				Fix: "start the node, or correct --uri"},
		},
		When:   "No process uses the data directory, or nothing responds at `--uri`",
		Advice: "Start the node, or correct `--data-dir` or `--uri`"},
	{Code: "not_answering", Severity: Bad, Title: "Node not responding",
		Text: "a process has locked {{.dir}} but does not respond on {{.socket}}",
		Fix:  "wait for the node to finish starting, and check its log",
		Cases: Cases{
			"starting": {Text: "{{.error}}",
				Fix: "{{.fix}}"},
		},
		When: "A process has locked the directory but does not respond, or the node is waiting for other nodes"},
	{Code: "stopped", Severity: Bad, Title: "Broker stopped",
		Text:   "the broker is stopped, but the node's process is running",
		Fix:    "start it with start_app; if that fails, its error and the node's log give the cause",
		When:   "The broker was stopped with `stop_app`, or removed from its cluster",
		Advice: "Run `leveret ctl start_app`, or [add the node](../operate/clustering.md#add-a-node) again"},
	{Code: "maintenance", Severity: Warn, Title: "In maintenance",
		Text:   "the node is in maintenance mode and accepts no clients",
		Fix:    "to end maintenance mode, run `rabbitmq-upgrade revive`",
		When:   "The node is in maintenance mode",
		Advice: "`leveret upgrade revive`"},
	{Code: "data_directory", Severity: Bad, Title: "Unusable data directory",
		Text: "the node cannot start on data directory {{.dir}}: {{.error}}",
		Fix:  "fix this error and start the node again",
		Cases: Cases{
			"corrupt": {Fix: "if you have a backup, restore it into a new directory with `leveret ctl restore FILE " +
				"--data-dir NEW`. Otherwise, copy {{.dir}} first, then start the node with --salvage; any message or " +
				"definition that cannot be read is lost"},
		},
		When:   "The data is corrupt, has a newer format, or is not Leveret's",
		Advice: "See [Corrupt data](../operate/backup-and-recovery.md#corrupt-data)"},
	{Code: "configuration", Severity: Bad, Title: "Invalid configuration",
		Text: "the configuration is invalid, so the node would not start: {{.error}}",
		Fix:  "run `leveret config check` to list all errors, and fix them",
		When: "The configuration is invalid, so the next start would fail"},
	{Code: "configuration_warning", Severity: Warn, Title: "Ignored setting",
		Text: "{{.warning}}",
		Fix:  "correct or remove the setting; docs/reference/ignored-settings.md lists the settings without effect",
		When: "A setting belongs to a [feature that Leveret does not have](ignored-settings.md), or the inter-node " +
			"certificate lacks this node's host",
		Advice: "Correct or remove the setting"},
	{Code: "no_access", Severity: Warn, Title: "No file access",
		Text: "the node was not checked, because this user cannot access {{.path}}: {{.error}}",
		Fix:  "run the doctor as root or as the node's user",
		When: "You have no permission to read the data directory or the configuration"},
	{Code: "not_seen", Severity: Warn, Title: "Virtual host not checked",
		Text: "virtual host {{q .vhost}} was not checked, because the user has no access to it",
		Fix:  "grant the user permissions in that virtual host, or run the doctor on the node's machine without --uri",
		When: "The user of `--uri` has no access to a virtual host, so it was not checked"},
	{Code: "disk_alarm", Severity: Bad, Title: "Disk alarm",
		Text: "a disk alarm is blocking publishers: {{if lt .free .limit}}{{size .free}} free, below the limit of " +
			"{{size .limit}}{{else}}the message store cannot allocate another segment{{end}}",
		Fix:    freeDisk,
		When:   "A disk alarm is blocking publishers",
		Advice: "[Clear the alarm](../operate/running.md#clear-an-alarm)"},
	{Code: "disk_low", Severity: Warn, Title: "Disk space low",
		Text: "the disk is nearly full: {{size .free}} free; publishers are blocked below {{size .limit}}",
		Fix:  freeDisk,
		When: "Free space is below 256 MiB, or below three times the limit"},
	{Code: "memory_alarm", Severity: Bad, Title: "Memory alarm",
		Text: "a memory alarm is blocking publishers: {{size .used}} in use, with a limit of {{size .limit}}" +
			largestPart,
		Fix:    freeMemory,
		When:   "A memory alarm is blocking publishers",
		Advice: "[Clear the alarm](../operate/running.md#clear-an-alarm)"},
	{Code: "memory_low", Severity: Warn, Title: "Memory low",
		Text: "memory use is close to the limit: {{size .used}} of {{size .limit}}" + largestPart,
		Fix:  freeMemory,
		When: "Memory use exceeds 80% of the watermark",
		Advice: "Follow the advice for the largest part, which this finding and `memory_alarm` name, or raise the " +
			"watermark"},
	{Code: "descriptors_alarm", Severity: Bad, Title: "File descriptor alarm",
		Text: "new AMQP connections are refused: {{.used}} of {{.limit}} file descriptors are in use, and the rest " +
			"are reserved for the node",
		Fix:  moreFiles,
		When: "New connections are refused for lack of file descriptors"},
	{Code: "descriptors", Severity: Warn, Title: "File descriptors low",
		Text: "{{.used}} of {{.limit}} file descriptors are in use",
		Fix:  moreFiles,
		When: "More than 80% of the file descriptors are in use"},
}
