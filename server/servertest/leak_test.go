package servertest_test

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/leveretmq/leveret/internal/iolock"
)

// TestMain fails when a goroutine of a broker outlives its Shutdown.
func TestMain(m *testing.M) {
	iolock.Simulate()
	goleak.VerifyTestMain(m)
}
