package harness

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestAWaitFailsOnlyWithoutProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		seconds := func() int64 { return int64(time.Since(began) / time.Second) }
		Check(t, UntilCount(2*time.Second, "slow work", 10, seconds))
		err := UntilCount(5*time.Second, "work that starts over", 10, func() int64 { return seconds() % 2 })
		if err == nil || seconds() != 16 {
			t.Fatalf("at second %d: %v", seconds(), err)
		}
	})
}
