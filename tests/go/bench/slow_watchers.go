package main

import (
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"rusd/tests/harness"
)

const (
	slowWatchers = 5000
	// slowClients share the watchers. Each has one connection and one stream.
	slowClients = 50
	slowKey     = "/slow"
	// slowPuts is the same for every server, so that a faster server does not give its watchers more work.
	slowPuts = 200
)

// slowWatches measures the time from a write to its events, with etcd's client library. That library spends more CPU
// on a response than the server does, so the watchers are the bottleneck.
func slowWatches(r *recorder) error {
	for _, rate := range []float64{50, 100, 0} {
		pace := fmt.Sprintf("%g puts a second", rate)
		if rate == 0 {
			pace = fmt.Sprintf("%d puts in a row", slowPuts)
		}
		name := fmt.Sprintf("%d slow watchers, %s", slowWatchers, pace)
		if !r.settings.wants(name) {
			continue
		}
		m, err := r.observe(name+": write to event", func() (*result, error) { return watchSlowly(r.srv.Addr, rate, r.settings.valueSize) })
		if err != nil {
			return err
		}
		if rate == 0 {
			// A server that delays the writer has a low p99 here, however late its last event arrives.
			r.add(measure{Name: name + ": until the last event", Unit: "ms", Better: "less", Value: 1000 * slowPuts * slowWatchers / m.Value})
		}
		m.Unit, m.Better, m.Value = "ms p99", "less", m.P99
		r.add(m)
	}
	return nil
}

// watchSlowly opens the watches, writes, and waits for all events.
func watchSlowly(addr string, rate float64, size int) (*result, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*harness.Patience)
	defer cancel()
	var watching sync.WaitGroup
	delays := make([][]time.Duration, slowWatchers)
	for first := range slowClients {
		client, err := clientv3.New(clientv3.Config{Endpoints: []string{addr}, Logger: zap.NewNop()})
		if err != nil {
			return nil, err
		}
		defer client.Close()
		for i := first; i < slowWatchers; i += slowClients {
			responses := client.Watch(ctx, slowKey, clientv3.WithCreatedNotify())
			<-responses
			watching.Go(func() { delays[i] = eventDelays(responses) })
		}
	}
	began := time.Now()
	if err := putStamped(addr, rate, size); err != nil {
		return nil, err
	}
	watching.Wait()
	res := &result{elapsed: time.Since(began)}
	for _, ofWatcher := range delays {
		if len(ofWatcher) != slowPuts {
			return nil, fmt.Errorf("a watcher has %d of %d events", len(ofWatcher), slowPuts)
		}
		for _, delay := range ofWatcher {
			res.hist.add(delay)
		}
	}
	return res, nil
}

func eventDelays(responses clientv3.WatchChan) []time.Duration {
	delays := make([]time.Duration, 0, slowPuts)
	for response := range responses {
		now := time.Now().UnixNano()
		for _, event := range response.Events {
			delays = append(delays, time.Duration(now-int64(binary.BigEndian.Uint64(event.Kv.Value))))
		}
		if len(delays) >= slowPuts {
			break
		}
	}
	return delays
}

// putStamped puts values that begin with the time at which they were due. With rate 0, each put is due when the one
// before it is acknowledged.
func putStamped(addr string, rate float64, size int) error {
	put := stampedPut(value(max(size, 8)))
	if rate == 0 {
		return succeeded(&load{addr: addr, clients: 1, duration: harness.Patience, count: slowPuts, make: func(int) operation { return put }})
	}
	o := openLoop{addr: addr, conns: 1, rate: rate, duration: time.Duration((slowPuts - 0.5) / rate * float64(time.Second)), next: put.at}
	res, err := o.run(&atomic.Bool{})
	if err == nil && res.errors > 0 {
		err = fmt.Errorf("%d puts failed, the first with %s", res.errors, res.first)
	}
	return err
}

// stampedPut is the value of such a put.
type stampedPut []byte

func (p stampedPut) at(due time.Time) (string, []byte) {
	binary.BigEndian.PutUint64(p, uint64(due.UnixNano()))
	return pathPut, newTemplate(&pb.PutRequest{Key: []byte(slowKey), Value: p}).body
}

func (p stampedPut) next(*rand.Rand) (string, []byte) { return p.at(time.Now()) }
func (p stampedPut) done(int)                         {}
