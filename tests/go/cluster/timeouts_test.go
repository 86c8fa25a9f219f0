package cluster

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	h "rusd/tests/harness"
)

// Members store the same grant with different TTLs meanwhile, because the minimum follows the election timeout (PP-58).
func TestARollingRestartChangesTheTimeoutsAndEndsNoLeaseEarly(t *testing.T) {
	t.Parallel()
	c := h.Need(h.StartCluster(slices.Repeat([]h.Options{{Bin: h.SubjectBin()}}, 3), "--corrupt-check-time=1s"))(t)
	defer c.Close()
	ctx, stop := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer stop()
	var ended, written atomic.Int64
	for _, m := range c.Members {
		conn := h.Need(h.Dial(m.Addr))(t)
		t.Cleanup(func() { conn.Close() })
		repeat := func(count *atomic.Int64, call func() error) {
			for ; ctx.Err() == nil; time.Sleep(50 * time.Millisecond) {
				// A call fails while its member is down.
				if call() == nil {
					count.Add(1)
				}
			}
		}
		clients.Go(func() {
			repeat(&written, func() error {
				_, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: fmt.Append(nil, written.Load())})
				return err
			})
		})
		clients.Go(func() {
			repeat(&ended, func() error {
				lifetime, err := h.LeaseLifetime(ctx, conn, 1)
				if err == nil && lifetime < time.Second {
					t.Errorf("a lease of 1s at %s ended after %v", m.Name, lifetime)
				}
				return err
			})
		})
	}
	for _, timeouts := range [][]string{{"--heartbeat-interval=50", "--election-timeout=250"}, {"--heartbeat-interval=100", "--election-timeout=1000"}} {
		for _, m := range c.Members {
			h.Check(t, m.Terminate(h.Patience))
			m.AddFlags(timeouts...)
			h.Check(t, m.Restart())
			h.Check(t, h.UntilCount(h.Patience, "ended leases", ended.Load()+2, ended.Load))
			h.Check(t, h.UntilCount(h.Patience, "writes", written.Load()+5, written.Load))
		}
	}
	for _, m := range c.Members {
		h.Check(t, h.Until(h.Patience, func() error {
			found, err := pb.NewMaintenanceClient(m.Conn).Alarm(ctx, &pb.AlarmRequest{})
			if len(found.GetAlarms()) > 0 {
				t.Errorf("%s has alarms: %v", m.Name, found.Alarms)
			}
			return err
		}))
	}
}
