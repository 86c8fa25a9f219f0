package main

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/tests/harness"
)

// bystanderPause is the time between a client's response and its next request.
const bystanderPause = 2 * time.Millisecond

// disruption is how long an event took, and what clients saw meanwhile.
type disruption struct {
	// The event may move its beginning, and set an aim for its duration.
	began     time.Time
	aim, took time.Duration

	pause            time.Duration
	requests, failed int
	firstError       string
}

// withBystanders runs a client at each member, from shortly before an event until a second after it.
func withBystanders(members []*harness.Member, event func(*disruption) error) (disruption, error) {
	var (
		d       disruption
		mu      sync.Mutex
		isOver  atomic.Bool
		clients sync.WaitGroup
	)
	for _, m := range members {
		clients.Go(func() {
			for n := 0; !isOver.Load(); n++ {
				began := time.Now()
				err := putOrGet(m, n%2 == 0)
				mu.Lock()
				d.pause, d.requests = max(d.pause, time.Since(began)), d.requests+1
				if err != nil {
					if d.failed++; d.failed == 1 {
						d.firstError = fmt.Sprintf("(%s: %v)", m.Name, err)
					}
				}
				mu.Unlock()
				time.Sleep(bystanderPause)
			}
		})
	}
	time.Sleep(200 * time.Millisecond)
	d.began = time.Now()
	err := event(&d)
	d.took = time.Since(d.began)
	time.Sleep(time.Second)
	isOver.Store(true)
	clients.Wait()
	return d, err
}

func putOrGet(m *harness.Member, isPut bool) (err error) {
	// This outlasts the server's own timeout, whose error says more.
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	if kv, key := pb.NewKVClient(m.Conn), []byte("bystander"); isPut {
		_, err = kv.Put(ctx, &pb.PutRequest{Key: key})
	} else {
		_, err = kv.Range(ctx, &pb.RangeRequest{Key: key})
	}
	return err
}
