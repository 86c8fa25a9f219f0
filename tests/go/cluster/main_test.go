// Package cluster runs clusters of several members: of rusd beside one of etcd,
// to compare what both answer, and of both together.
package cluster

import (
	"context"
	"flag"
	"os"
	"slices"
	"testing"
	"time"

	"rusd/tests/harness"
)

// callTimeout is longer than any server takes to give up a request.
const callTimeout = 15 * time.Second

// The tests mostly wait for members that wait for each other (five seconds
// until a peer counts as healthy), so all run at once however few the cores.
func TestMain(m *testing.M) {
	flag.Parse()
	flag.Set("test.parallel", "8")
	os.Exit(m.Run())
}

// quick are timings that shorten elections, and bear a busy machine.
var quick = []string{"--heartbeat-interval=50", "--election-timeout=500"}

// stableLeader are timings for a test that assumes who leads. A busy machine does not cause an election with them.
var stableLeader = []string{"--heartbeat-interval=200", "--election-timeout=2000"}

func found(t *testing.T, kind harness.Options, flags ...string) *harness.Cluster {
	t.Helper()
	c, err := harness.StartCluster(slices.Repeat([]harness.Options{kind}, 3), append(flags, stableLeader...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

func soon() (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.Background(), callTimeout)
}
