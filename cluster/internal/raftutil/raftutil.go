// Package raftutil holds what the two Raft drivers, packages metalog and quorum, have in common: a
// logger for the Raft library, recovery from its panics, and the decoding of a peer's messages.
package raftutil

import (
	"context"
	"fmt"
	"log/slog"
	"slices"

	"go.etcd.io/raft/v3"
)

// CatchPanic runs f, which calls into Raft, and returns a panic as an error. Raft panics when it
// finds an inconsistency, such as a log that has lost acknowledged entries. That must stop one
// replica, not the process. The caller must not use the Raft node after an error.
func CatchPanic(f func()) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%v", p)
		}
	}()
	f()
	return nil
}

// Logger adapts a slog.Logger for the Raft library.
func Logger(to *slog.Logger) raft.Logger { return raftLogger{to} }

// raftLogger logs Raft's informational messages and warnings at debug level. Operators do not need
// them: they name replicas by Raft ID, and every replicated queue emits them when a node starts or
// loses its majority.
type raftLogger struct{ to *slog.Logger }

// Debugf formats only what is logged. Each election produces a dozen messages on every replica.
func (l raftLogger) Debugf(f string, v ...any) {
	if l.to.Enabled(context.Background(), slog.LevelDebug) {
		l.to.Debug(fmt.Sprintf(f, v...))
	}
}

func (l raftLogger) Debug(v ...any)              { l.to.Debug(fmt.Sprint(v...)) }
func (l raftLogger) Info(v ...any)               { l.Debug(v...) }
func (l raftLogger) Infof(f string, v ...any)    { l.Debugf(f, v...) }
func (l raftLogger) Warning(v ...any)            { l.Debug(v...) }
func (l raftLogger) Warningf(f string, v ...any) { l.Debugf(f, v...) }
func (l raftLogger) Error(v ...any)              { l.to.Error(fmt.Sprint(v...)) }
func (l raftLogger) Errorf(f string, v ...any)   { l.to.Error(fmt.Sprintf(f, v...)) }
func (l raftLogger) Fatal(v ...any)              { panic(fmt.Sprint(v...)) }
func (l raftLogger) Fatalf(f string, v ...any)   { panic(fmt.Sprintf(f, v...)) }
func (l raftLogger) Panic(v ...any)              { panic(fmt.Sprint(v...)) }
func (l raftLogger) Panicf(f string, v ...any)   { panic(fmt.Sprintf(f, v...)) }

// MinRedundant is the smallest number of voters that tolerates the loss of one.
const MinRedundant = 3

// IsRedundant reports whether the voters that are among usable remain a majority without any one of them.
func IsRedundant(voters, usable []uint64) bool {
	count := 0
	for _, id := range voters {
		if slices.Contains(usable, id) {
			count++
		}
	}
	return count-1 > len(voters)/2
}
