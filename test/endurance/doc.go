// Package endurance checks that a node runs for months without an operator.
//
// The table in habits_test.go has a row for each feature and protocol. A row describes one short-lived client, which
// has IDs that were never used before. Each row runs on a standalone node and on three nodes, in virtual time:
//
//   - TestLevelsOff repeats it for weeks. Memory, goroutines, files, disk space and the work of a restart must level
//     off, and fall back when the clients stop.
//   - TestMemoryAlarmEnds and TestDiskAlarmEnds let it fill a resource. After users have drained what they asked to
//     keep, the alarm must end by itself.
//   - TestClockWasAhead checks that data still expires after a wrong clock has been corrected.
//
// An idle virtual day costs about 1 s of CPU time on a standalone node, and 2 minutes in a cluster, so most nights are
// skipped; see world.pass. With -v, a test logs its measurements. With -heap, it saves heap profiles, whose difference
// shows where leaked memory was allocated.
package endurance
