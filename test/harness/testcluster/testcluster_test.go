package testcluster

import "testing"

func TestLongTestKeepsItsMachineNumbers(t *testing.T) {
	mine := Reserve(t, 3)
	for range 10 {
		t.Run("short", func(t *testing.T) {
			if first := Reserve(t, 60); first < mine+3 && mine < first+60 {
				t.Errorf("60 numbers from %d overlap the 3 from %d", first, mine)
			}
		})
	}
}
