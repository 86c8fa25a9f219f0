package main

import (
	"context"
	"fmt"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/tests/harness"
)

// fanOutFlood writes as fast as all watchers get each event. Its operations are events.
func fanOutFlood(addrs []string, watchers int, duration time.Duration) (*result, error) {
	return (&fanOut{addr: addrs[0], watchers: watchers, perStream: 100, conns: floodConns, duration: duration}).run(256)
}

// replayFlood has callers that watch the store's keys from the first revision, again and again.
func replayFlood(addrs []string, callers int, duration time.Duration) (*result, error) {
	ctx, cancel := context.WithTimeout(context.Background(), duration+unansweredFor)
	defer cancel()
	var (
		res result
		mu  sync.Mutex
		wg  sync.WaitGroup
	)
	begin, errs := time.Now(), make([]error, callers)
	for caller := range callers {
		wg.Go(func() {
			conn, err := harness.Dial(addrs[caller%len(addrs)])
			if errs[caller] = err; err != nil {
				return
			}
			defer conn.Close()
			for called := time.Now(); called.Sub(begin) < duration && errs[caller] == nil; called = time.Now() {
				errs[caller] = replay(ctx, pb.NewWatchClient(conn))
				mu.Lock()
				res.hist.add(time.Since(called))
				mu.Unlock()
			}
		})
	}
	wg.Wait()
	res.elapsed = time.Since(begin)
	return &res, first(errs...)
}

func replay(ctx context.Context, client pb.WatchClient) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := client.Watch(ctx)
	if err != nil {
		return err
	}
	start, end := benchKeys()
	create := &pb.WatchCreateRequest{Key: start, RangeEnd: end, StartRevision: 1}
	if err := stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}); err != nil {
		return err
	}
	for events := 0; events < listedKeys; {
		response, err := stream.Recv()
		if err != nil {
			return err
		}
		if response.Canceled {
			return fmt.Errorf("a replay was canceled after %d events: %s", events, response.CancelReason)
		}
		events += len(response.Events)
	}
	return nil
}
