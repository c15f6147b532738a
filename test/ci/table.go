package main

import (
	"strings"

	"github.com/leveretmq/leveret/test/harness"
)

// The stages. All but the last form the tier that .ci/run runs, and "make ci-full" adds the last.
const (
	unit  = "test"
	setup = "setup"
	lint  = "lint"
	race  = "test-race"
	sim   = "quick-sim"
	e2e   = "test-e2e"
	full  = "full"
)

var stages = []string{unit, setup, lint, race, sim, e2e, full} // read-only

const (
	// suite tests packages of the module in test/. Go's test cache cannot see what their child processes read.
	suite = "go test -C=test -count=1 "
	// isolated keeps other projects' programs away from the network.
	isolated = " -exec=$PWD/test/loopback-only.sh"

	inProcess = "./conformance ./login ./management ./amqp10 ./conversion ./mqtt ./schedules ./shovels ./stomp " +
		"./harness/testcluster"
	concurrent = "./cluster/... ./server/... ./amqp ./amqp/client ./archive ./broker ./fault ./frontend/... ./history " +
		"./compaction ./link ./login ./mgmt ./persistence ./protocol/amqp10proto ./protocol/kafka ./protocol/kafka/group " +
		"./protocol/kafka/isr ./protocol/kafka/txn ./backup " +
		"./protocol/mqtt ./protocol/mqtt/session ./protocol/mqtt/state ./protocol/mqtt/takeover ./protocol/stomp " +
		"./protocol/streamproto ./queue ./stream"

	// These tests divide a suite between the tiers.
	clientSuites = "TestGoClientSuite|TestGoClientRecovery|TestWatermillSuite"
	kafkaSuites  = "TestFranzGoSuite|TestKafkaGoSuite|TestLargestTopicInCluster"
	packaging    = "TestInstallPage|TestRelease|TestDistOnOtherHosts|Cluster|TestKubernetes|TestJavaTLS"
	slowPages    = "TestEveryPageIsAccessible|TestLinkPagesAreAccessible|TestWorkQueueIsAccessible|" +
		"TestTopicPagesAreAccessible|TestWebSocketClients|" +
		"TestLongNamesDoNotOverflow|TestTenThousandQueues|TestKafkaGroupErrors|TestPollsWhenStreamIsBlocked|" + pageVariants
	// Another test of each of these pages runs in .ci/run.
	pageVariants = "TestDeleteDialogsNameDependents|TestDeleteTopicNamesLinks|TestFormsAcrossNodes|TestKeyboardOnly|" +
		"TestMoveToAnotherBrokerStops|TestMoveKeepsTheKeys|TestMovePreviewNames|TestSkipMovePreview|" +
		"TestShovel(IsPaused|FromExchange|ToAMQP10)|TestDormantShovel|TestLinksWith|TestMonitorSeesAPaused|" +
		"TestPolicymakerPauses|TestStreamPagesShowKafka|TestReplacingAndUndoing|TestIndirectLosses|" +
		"TestWorkQueuePermissions|TestTabsShareSession|TestAddRefusesExisting|TestSimilarFindings|" +
		"TestKafkaGroups|TestScheduleLifecycle|TestRabbitMQLinksWork|TestRepublish"
	realClusters = "TestLeaderFailoverIsTransparent|TestFrozenStreamLeader|TestCrashDuringPromotion|" +
		"TestJoinWithCookieOnly|TestToolsReachAnotherNode|TestRestoreAllNodes$|TestToolsAndOlderNode|" +
		"TestRollingUpgrade$|TestClusterVersionWaits|TestRestoreClusterBackupOfRelease/before-upgrade|" +
		"TestExchangeStateMigrates|TestOlderNodesNeedFullStop/" + harness.Release3

	// The race detector turns off optimizations, so a growing buffer allocates twice as much.
	measuresMemory = "TestProducerStateLevelsOff|TestEveryRouteRefusesOversized|TestLargePayloadsAndDefinitions"
	// Models and tests with much data run in "make test", but with the race detector only in ci-full.
	slowUnits = "Model|^Fuzz|^TestRandom|OnSmallDisk|TestArchiveOutlives|TestBacklogOnAllNodes|TestCanFit|" +
		"TestCatchUpFreesSpace|TestCongestedLink|TestCorruptReplicasStop|TestCrashAtEveryCall|" +
		"TestDrainOfRemoteBacklog|TestEveryExportGap|TestExtentsVerifyEveryBit|TestFailedHandover|TestFailedUploads|" +
		"TestFailureAtEveryFile|TestFullStreamWaits|TestHostileBodies|TestIdleQueuesCostNothing|TestLargeSubBatch|" +
		"TestLeadersSpread|TestFlinkForEight|TestLostFilesAre|" +
		"TestMany(Scopes|Subscriptions|Siblings)|TestMoveLosesTarget|TestOldStreamIsReplicated|TestOutageStopsLocal|" +
		"TestPollerWithNothing|TestRestartMatches|TestResume(KeepsUnknown|TakesOver)|TestScale|TestScanBudgets|" +
		"TestScanReplaces|TestSearchByTimestamp|TestSendfileFromACorrupt|TestSetLowDiskReleases|" +
		"TestSideloadingSurvives|TestSimulation$|TestSizeFollows|TestSlowPoller|TestSlowReaders|TestStaleFilesAre|" +
		"TestStaleMembersAre|TestStaleReplicaDoesNotVote|TestStalledConsumerKeeps|TestStreamPowerCut|" +
		"TestStreamSurvivesBlackouts|TestSurvivorOfTwo|TestWhoGetsUnverified|" + slowRaft
	slowRaft = "TestAdoptionSurvives|TestCorruptReplicaIsReplaced|TestFailoverSim$|TestHandoverIsInvisible|" +
		"TestLateNodeAfterForced|TestLateReplicaWith|TestLeaderStaysWithout|" +
		"TestLeadershipDoesNotCircle|TestLogIsCompactedAfter|TestLogMemoryIsBounded|TestNewestBackupWins|" +
		"TestRestoredQueueWaits|TestSecondForcedStart|TestSimultaneousStarts|TestUndeliverableSnapshot"
	// "make test" runs every cluster scenario. The race detector repeats these: a failover or a race for each feature.
	raceScenarios = "TestFaults$/^kill$|TestLeaderFailoverIsTransparent|TestShortPartition|" +
		"TestFaultsDuringMetadata|TestJoinVariants|TestCrashDuringPromotion|TestStaleNodeResync|" +
		"TestRemoveRunningNode|TestRestoreAllNodes$|TestRollingUpgradeProcedure|TestZoneOutage|" +
		"TestCluster(API|Watch)|TestMessageCrossesTLS|TestQueueFeaturesSurvive|TestPolicyMirrors|" +
		"TestDrainMovesQueues|TestWaitingConsumersFollow|TestExchangeStateSurvives|TestWorkCancelRaces|" +
		"TestTaskHistorySurvives|TestSchedulesSurviveFaults|TestPausedShovelFailsOver|TestAMQP10CreditAcross|" +
		"TestStreamSurvivesLeaderKills|TestChangeStreamReplicas|TestSingleActiveConsumersOf|TestArchiveSurvives|" +
		"TestCompactedStreamGains|TestKafkaMembersOutlive|TestKafkaListsOnlyInSync|TestOperatorAbortsKafka|" +
		"TestMQTT(SessionMoves|QuorumSession|SharedSub|QoS2Survives)|TestRetainedTopicsSurvive|" +
		"TestDelayedWillsSurvive|TestClusterBackupBeside|TestAttachThroughFailover"
)

// stoppedOlderReleases matches the takeovers after a clean shutdown, except from the latest release. .ci/run takes over
// the older releases' data after a kill and from a backup.
var stoppedOlderReleases = "Upgrade/(" + // read-only
	strings.Join(harness.Releases[:len(harness.Releases)-1], "|") + ")/stopped"

// table lists everything that the two tiers run. A row in virtual time keeps only one core busy, so the long ones
// run in the background. Rows with real processes run alone, and have one package or -p=1, so that no test binary is
// compiled beside their deadlines.
var table = []row{ // read-only
	{unit, "", suite + "./cluster -short -timeout=20m &"},
	{unit, "", suite + inProcess + " -short &"},
	{unit, "", "go test ./server ./... -short"}, // the slowest package starts first

	{setup, "", "test/setup.sh"},

	{lint, "", `files=$(gofmt -l .) && test -z "$files" || { echo "gofmt would change: $files"; false; }`},
	{lint, "", "test/go.sh vet -tags=integration ./..."},
	{lint, "", "test/go.sh vet -C=test -tags=screenshots ./..."},
	{lint, "", "test/go.sh build -C=test -o ../bin/staticcheck honnef.co/go/tools/cmd/staticcheck"},
	{lint, "", "GOGC=200 bin/staticcheck -tags=integration ./..."},
	{lint, "", "(cd test && GOGC=200 ../bin/staticcheck ./...)"},
	{lint, "", suite + "./lint ./systems ./ci ./mutants -skip=TestMutants$"},

	{race, "", suite + "./cluster -race -short -run=" + raceScenarios + " &"},
	{race, "", "GORACE=atexit_sleep_ms=0 go test " + concurrent + " -race -short -skip=" + slowUnits +
		"|" + measuresMemory},
	// With -race, test/go.sh uses one thread. Only tests in real time can have more.
	{race, "", "go test ./amqp ./broker ./cluster/remote ./persistence ./queue -race -short -cpu=4 -run=Concurrent"},

	{sim, "", suite + "./cluster -run=TestFaults$ &"},
	{sim, "", suite + "./cluster -run=TestFaults$ -kinds=kill -share=1"},
	{sim, "", suite + "./combination -short"},
	{sim, "", suite + "./endurance -short -cpu=1"},
	{sim, "", "go test ./cluster/quorum -run=TestPowerCuts|TestOperations|TestIdleGroupUnderFaults -seeds=20"},
	{sim, "", "go test ./cluster/quorum -run=TestStreams|TestArchivedStreams -seeds=10"},
	// These two seeds have found bugs.
	{sim, "", "go test ./cluster/quorum -run=TestOperations -seeds=1 -seed=3992"},
	{sim, "", "go test ./cluster/quorum -run=TestOperations -seeds=1 -seed=4035"},

	{e2e, "disks", "go test ./persistence ./server -p=1 -count=1 -tags=integration -run=RealFilesystems|TestUnshare|FullBtrfs"},
	{e2e, "", suite + "./login -run=LDAP|ActiveDirectory|TestBackendsInOrder|TestNoSecretIsLogged"},
	{e2e, "", suite + "./management -run=TestRabbitMQAdmin"},
	{e2e, "clients", suite + "./clients -parallel=4 -skip=" + clientSuites + "|TestStreamClients/-suite|TestAMQP10Clients/-suite|TestQuorumQueues/(_suite|amqplib|bunny|java|kombu)" + isolated},
	{e2e, "clients", suite + "./ctl"},
	{e2e, "clients", suite + "./deploy -parallel=2 -skip=" + packaging},
	{e2e, "kafka", suite + "./kafka -parallel=4 -skip=" + kafkaSuites + "|TestClients/./SASL_PLAINTEXT" + isolated},
	{e2e, "", suite + "./cluster -short -parallel=3 -run=" + realClusters + " -processes"},
	{e2e, "kill", "LEVERET_KILL_ROUNDS=5 " + suite + "./crash -parallel=4 -skip=" + stoppedOlderReleases},
	{e2e, "ui", suite + "./browser -parallel=4 -skip=" + slowPages},

	{full, "", "go test ./... -timeout=30m"},
	{full, "", "go test ./... -race -timeout=40m -skip=" + measuresMemory},
	{full, "", suite + "./cluster -timeout=1h -share=1"},
	{full, "", suite + "./cluster -timeout=30m -run=TestFaults$ -for=5m"},
	{full, "", suite + "./cluster -race -short -timeout=40m"},
	{full, "", suite + "./cluster -race -timeout=30m -run=TestFaults$"},
	{full, "", suite + "./combination -timeout=30m"},
	{full, "", suite + "./endurance -cpu=1 -timeout=30m"},
	{full, "", suite + "./conformance ./amqp10 ./conversion ./management ./mqtt ./stomp -race -cpu=2 -timeout=20m"},
	{full, "", suite + "./schedules ./shovels -race"},
	{full, "", suite + "./bench ./streamload -race -cpu=2"},
	{full, "logins", suite + "./login -race"},
	{full, "", "go test ./cluster/quorum -timeout=20m -run=TestPowerCuts|TestOperations|TestIdleGroupUnderFaults -seeds=200"},
	{full, "", "go test ./cluster/quorum -run=TestStreams -seeds=60"},
	{full, "", "go test ./cluster/quorum -run=TestArchivedStreams -seeds=20"},
	{full, "", "go test ./protocol/kafka -run=TestFlinkForEightDays -whole-job"},
	{full, "", "go test ./queue -run=TestWorkModel -work-seeds=200"},
	{full, "mutants", suite + "./mutants -timeout=2h -run=TestMutants$"},
	{full, "clients", suite + "./clients -timeout=15m -run=" + clientSuites + "|TestStreamClients|TestAMQP10Clients|TestQuorumQueues" + isolated},
	{full, "clients", suite + "./deploy -timeout=30m -parallel=2 -run=" + packaging},
	{full, "kafka", suite + "./kafka -timeout=15m -run=" + kafkaSuites + "|TestClients" + isolated},
	{full, "", suite + "./cluster -timeout=2h -parallel=2 -processes"},
	{full, "kill", suite + "./crash -run=TestKill$|Upgrade"},
	{full, "kill", suite + "./soak ./harness/... -p=1"},
	{full, "ui", suite + "./browser -parallel=4 -run=" + slowPages},
	{full, "", "LEVERET_SCREENSHOTS=$PWD/bin/screenshots " + suite + "./browser -timeout=30m -tags=screenshots -run=TestScreenshots"},
	{full, "migration", suite + "./migration -run=TestMigrationUnderLoad"},
	{full, "migration", suite + "./migration -skip=TestMigrationUnderLoad"},
	{full, "links", suite + "./links -parallel=8" + isolated},
	{full, "archive", suite + "./archive -run=TestOperation" + isolated},
	{full, "archive", suite + "./archive -timeout=15m -parallel=16 -skip=TestOperation" + isolated},
	{full, "containers", "GOWORK=off go test -C=test/containers ./... -count=1 -timeout=30m -vet=all -exec=$PWD/test/containers/run.sh"},
	{full, "systems", "test/systems/run.sh"},
	{full, "unprivileged", "test/unprivileged.sh"},
}
