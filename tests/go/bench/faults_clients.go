package main

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/metadata"

	"rusd/tests/harness"
)

const (
	// localRate is the puts per second of each client. It sends as many gets.
	localRate = 30
	// localDeadline is also the latency of a failed request or a missing event.
	localDeadline = 10 * time.Second
)

// localCall is a finished request of a client.
type localCall struct {
	member    *harness.Member
	kind      string
	due, done time.Time
	// revision is 0 if it has failed.
	revision int64
}

// localClients gives each member a client that writes, reads and watches on a schedule.
type localClients struct {
	mu    sync.Mutex
	calls []localCall
	// events has when each member's watch saw each revision.
	events map[*harness.Member]map[int64]time.Time
	// cancelled counts the watches that each member has ended.
	cancelled map[*harness.Member]int
}

// withLocalClients runs the clients while during runs. Their records are complete when it returns.
func withLocalClients(members []*harness.Member, during func()) *localClients {
	c := &localClients{events: map[*harness.Member]map[int64]time.Time{}, cancelled: map[*harness.Member]int{}}
	watching, endWatches := context.WithCancel(context.Background())
	sending, endCalls := context.WithCancel(watching)
	var watches, calls sync.WaitGroup
	for _, m := range members {
		seen := map[int64]time.Time{}
		c.events[m] = seen
		watches.Go(func() { c.watch(watching, m, seen) })
	}
	calls.Go(func() {
		for n, due := 0, time.Now(); sending.Err() == nil; n++ {
			call := localCall{member: members[n%len(members)], kind: []string{"put", "get"}[n/len(members)%2], due: due}
			calls.Go(func() { c.send(call, fmt.Appendf(nil, "/local/%d", n%499)) })
			due = due.Add(time.Second / time.Duration(2*localRate*len(members)))
			time.Sleep(time.Until(due))
		}
	})
	during()
	endCalls()
	calls.Wait()
	// The last events are still in flight.
	time.Sleep(time.Second)
	endWatches()
	watches.Wait()
	return c
}

func (c *localClients) send(call localCall, key []byte) {
	ctx, cancel := context.WithTimeout(context.Background(), localDeadline)
	defer cancel()
	if kv := pb.NewKVClient(call.member.Conn); call.kind == "put" {
		response, _ := kv.Put(ctx, &pb.PutRequest{Key: key, Value: make([]byte, 1000)})
		call.revision = response.GetHeader().GetRevision()
	} else {
		response, _ := kv.Range(ctx, &pb.RangeRequest{Key: key})
		call.revision = response.GetHeader().GetRevision()
	}
	call.done = time.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.calls = append(c.calls, call)
}

// watch requires a leader, as Kubernetes does, and resumes after an error.
func (c *localClients) watch(ctx context.Context, m *harness.Member, seen map[int64]time.Time) {
	for next := int64(1); ; time.Sleep(100 * time.Millisecond) {
		stream, err := pb.NewWatchClient(m.Conn).Watch(metadata.AppendToOutgoingContext(ctx, "hasleader", "true"))
		if err == nil {
			create := &pb.WatchCreateRequest{Key: []byte("/local/"), RangeEnd: []byte("/local0"), StartRevision: next}
			err = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}})
		}
		for err == nil {
			var response *pb.WatchResponse
			response, err = stream.Recv()
			for _, event := range response.GetEvents() {
				seen[event.Kv.ModRevision], next = time.Now(), event.Kv.ModRevision+1
			}
		}
		if ctx.Err() != nil {
			return
		}
		c.mu.Lock()
		c.cancelled[m]++
		c.mu.Unlock()
	}
}

// p99 is that of a "put", a "get" or an "event" at these members. An event is timed from its put's response.
func (c *localClients) p99(members []*harness.Member, kind string, since time.Time) time.Duration {
	var all []time.Duration
	add := func(took time.Duration, hasSucceeded bool) {
		if !hasSucceeded {
			took = localDeadline
		}
		all = append(all, max(took, 0))
	}
	for _, call := range c.calls {
		switch {
		case call.due.Before(since):
		case call.kind == kind && slices.Contains(members, call.member):
			add(call.done.Sub(call.due), call.revision > 0)
		case kind == "event" && call.kind == "put" && call.revision > 0:
			for _, m := range members {
				at, isSeen := c.events[m][call.revision]
				add(at.Sub(call.done), isSeen)
			}
		}
	}
	if len(all) == 0 {
		return localDeadline
	}
	slices.Sort(all)
	return all[len(all)*99/100]
}

// outage returns the longest time without a successful put between two times, the slowest request, and the failures.
func (c *localClients) outage(from, to time.Time) (gap, slowest time.Duration, failed int) {
	successes := []time.Time{from, to}
	for _, call := range c.calls {
		if call.done.Before(from) {
			continue
		}
		slowest = max(slowest, call.done.Sub(call.due))
		if call.revision == 0 {
			failed++
		} else if call.kind == "put" && call.done.Before(to) {
			successes = append(successes, call.done)
		}
	}
	slices.SortFunc(successes, time.Time.Compare)
	for i, at := range successes[1:] {
		gap = max(gap, at.Sub(successes[i]))
	}
	return gap, slowest, failed
}

func (c *localClients) reportOutage(from, to time.Time, add func(name, unit string, value float64)) {
	gap, slowest, failed := c.outage(from, to)
	add("no write succeeds for", "ms", ms(gap))
	add("slowest request", "ms", ms(slowest))
	add("failed", "requests", float64(failed))
	cancelled := 0
	for _, count := range c.cancelled {
		cancelled += count
	}
	add("cancelled", "watches", float64(cancelled))
}
