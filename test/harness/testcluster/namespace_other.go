//go:build !linux

package testcluster

import (
	"errors"
	"testing"
)

func isolateNetwork() error { return errors.ErrUnsupported }

func newNamespace(testing.TB, int, string) Machine { panic("unreachable: Main refuses -processes") }
