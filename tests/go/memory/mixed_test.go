package memory

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"regexp"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"rusd/tests/harness"
)

var (
	seconds = flag.Int("seconds", 0, "the duration of each mixed load; the default is 600, or 6 with -short")
	only    = flag.String("loads", "", "a regular expression that selects the loads")
)

func duration() time.Duration {
	if *seconds == 0 {
		*seconds = harness.Size(6, 600)
	}
	return time.Duration(*seconds) * time.Second
}

// runLoads runs all loads against all members until during returns. Requests may fail: the members are overloaded.
func runLoads(t *testing.T, c *harness.Cluster, during func()) {
	for n := range largeKeys() {
		harness.Check(t, harness.Until(harness.Patience, func() error { return fill(t.Context(), c.Members[0].Conn, large, n, n+1, valueMax) }))
	}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var callers sync.WaitGroup
	counts := make([]struct{ served, failed atomic.Int64 }, len(loads))
	errors := make([]atomic.Value, len(loads))
	for i, l := range loads {
		if !regexp.MustCompile(*only).MatchString(l.name) {
			continue
		}
		var conns []*grpc.ClientConn
		for _, m := range c.Members {
			conn := harness.Need(l.dial(m))(t)
			defer conn.Close()
			conns = append(conns, conn)
		}
		for range l.callers {
			callers.Go(func() {
				for ctx.Err() == nil {
					call, cancel := context.WithTimeout(ctx, time.Minute)
					if err := l.call(call, conns[rand.N(len(conns))]); err == nil {
						counts[i].served.Add(1)
					} else if ctx.Err() == nil {
						counts[i].failed.Add(1)
						if !isRefusal(err) {
							errors[i].Store(err.Error())
						}
						pause(ctx, 300*time.Millisecond)
					}
					cancel()
					pause(ctx, l.pause)
				}
			})
		}
	}
	during()
	stop()
	callers.Wait()
	for i, l := range loads {
		if served, failed := counts[i].served.Load(), counts[i].failed.Load(); served+failed > 0 {
			t.Logf("%-22s %7d served %6d failed  %.110s", l.name, served, failed, fmt.Sprint(errors[i].Load()))
		}
	}
	for _, m := range c.Members {
		harness.Check(t, harness.Until(harness.Patience, func() error {
			if !m.Alive() {
				t.Fatalf("%s has died", m.Name)
			}
			_, err := pb.NewKVClient(m.Conn).Put(t.Context(), &pb.PutRequest{Key: largeKey(), Value: noise[:valueMax], PrevKv: true})
			return err
		}))
	}
}

func pause(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}

func TestMixedLoadOnOneMember(t *testing.T) {
	c := start(t, limited(t))
	gauge(t, c.Members[0])
	runLoads(t, c, func() { time.Sleep(duration()) })
}

func TestMixedLoadWhileEachMemberIsKilled(t *testing.T) {
	c := start(t, limited(t), limited(t), limited(t))
	var restarts []func()
	for _, m := range c.Members {
		restarts = append(restarts, gauge(t, m))
	}
	runLoads(t, c, func() {
		outage := min(duration()/6, 30*time.Second)
		for turn, end := 0, time.Now().Add(duration()); time.Now().Before(end); turn++ {
			m := c.Members[turn%3]
			if time.Sleep(outage); !m.Alive() {
				t.Fatalf("%s has died", m.Name)
			}
			m.Kill()
			time.Sleep(outage)
			restarts[turn%3]()
			harness.Check(t, m.CatchUp(c.Members[(turn+1)%3]))
		}
	})
}
