#!/bin/sh
# Runs the go command with the flags of "make run" and of all tests, so that they share one set of compiled
# packages, also between clones. Any go command that a test starts inherits the flags. They omit PGO and
# debug information, which take much of the compile time, and vet, which "make lint" runs. The tag makes the locks
# of franz-go work in virtual time.
export GOFLAGS='-buildvcs=false -trimpath -pgo=off -vet=off -tags=synctests -gcflags=all=-dwarf=false -ldflags=-w'
# The compiler, the linker and vet collect garbage less often. Tests and their brokers keep the default.
GOFLAGS="$GOFLAGS '-toolexec=env GOGC=300'"
case " $* " in
# Go's race detector can crash if two threads fire timers of one synctest bubble: https://go.dev/issue/78156.
*" -race "*) export CGO_ENABLED=1 GOFLAGS="$GOFLAGS -cpu=1" ;;
*) export CGO_ENABLED=0 ;;
esac
exec "${GO:-go}" "$@"
