// Package cluster tests whole clusters through their clients, HTTP API and CLI tools. Each scenario
// runs in virtual time, or with -processes on real processes; see package testcluster.
//
// Most scenarios call startCluster (nodes_test.go). TestFaults (fault_run_test.go) runs faults and
// operator commands in a seeded order under continuous load.
package cluster
