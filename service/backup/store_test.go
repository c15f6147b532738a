package backup

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/leveretmq/leveret/archive"
)

func TestRetryWaitsOnlyForTransientDenials(t *testing.T) {
	denied := &archive.Error{Cause: archive.Denied, Err: errors.New("refused")}
	for failure, want := range map[error]error{denied: denied, archive.Transient{Err: denied}: nil} {
		synctest.Test(t, func(t *testing.T) {
			calls := 0
			if err := retry(t.Context(), func() error {
				if calls++; calls < 4 {
					return failure
				}
				return nil
			}); err != want {
				t.Errorf("%T: %v after %d calls", failure, err, calls)
			}
		})
	}
}
