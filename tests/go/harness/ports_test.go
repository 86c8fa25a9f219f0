package harness

import (
	"fmt"
	"net"
	"slices"
	"sync"
	"testing"
)

// Two pools share nothing but the kernel, like two processes.
func TestNoPortIsReturnedTwice(t *testing.T) {
	var pools [2]portPool
	var taken [8][]int
	var group sync.WaitGroup
	for i := range taken {
		group.Go(func() { taken[i] = Must(pools[i%2].take(120)) })
	}
	group.Wait()
	all := slices.Concat(taken[:]...)
	slices.Sort(all)
	if distinct := len(slices.Compact(all)); distinct != 8*120 {
		t.Fatalf("%d distinct ports of %d", distinct, 8*120)
	}
}

func TestAPortInUseIsSkipped(t *testing.T) {
	var pool portPool
	port := Must(pool.take(1))[0]
	listener := Must(net.Listen("tcp", fmt.Sprint("127.0.0.1:", port)))
	defer listener.Close()
	pool.next = port
	if next := Must(pool.take(1))[0]; next == port {
		t.Fatalf("port %d has a listener and was returned", port)
	}
}
