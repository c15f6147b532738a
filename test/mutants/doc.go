// Package mutants is a mutation test of replicated queues and the cluster. It breaks one safety
// rule at a time with a small source change, and requires that a given test fails. This catches a
// change that makes a simulation faster but unable to find the bug.
//
// The mutants are listed in table_test.go and match source text. After a refactoring, update the
// text so that the mutant breaks the same rule again.
package mutants
