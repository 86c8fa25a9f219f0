package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"rusd/tests/harness"
)

// zoneTimeout is longer than the servers' request timeout, so that their own errors show.
const zoneTimeout = 20 * time.Second

// zoneCall is one operation of a row. Its context ends when it returns.
type zoneCall func(ctx context.Context, caller int) error

// repeatCall runs a closed loop. Each caller makes at least one call, and finishes its last.
func repeatCall(call zoneCall, callers int, duration time.Duration) *result {
	var (
		res result
		mu  sync.Mutex
		wg  sync.WaitGroup
	)
	begin := time.Now()
	once := func(caller int) {
		ctx, cancel := context.WithTimeout(context.Background(), zoneTimeout)
		defer cancel()
		called := time.Now()
		err := call(ctx, caller)
		mu.Lock()
		defer mu.Unlock()
		if err == nil {
			res.hist.add(time.Since(called))
		} else {
			res.errors, res.first = res.errors+1, cmp.Or(res.first, err.Error())
		}
	}
	for caller := range callers {
		wg.Go(func() {
			for once(caller); time.Since(begin) < duration; {
				once(caller)
			}
		})
	}
	wg.Wait()
	res.elapsed = time.Since(begin)
	return &res
}

// zoneClient is the connection that the callers of one row share, and the data that the row needs.
type zoneClient struct {
	*clientv3.Client
	// root prepares and removes data. Its connection has no delay.
	root   clientv3.KV
	leases []clientv3.LeaseID
	// err is the first failure outside the measured calls.
	err error
}

func newZoneClient(m *harness.Member, config clientv3.Config) (*zoneClient, error) {
	config.Endpoints = []string{m.Addr}
	client, err := clientv3.New(config)
	if err != nil {
		return nil, err
	}
	c := &zoneClient{Client: client, root: clientv3.NewKVFromKVClient(pb.NewKVClient(m.Conn), nil)}
	// This keeps the handshakes out of the measurement.
	c.setUp(1, func(ctx context.Context, _ int) error { return errOf(c.Get(ctx, keyPrefix)) })
	return c, nil
}

func errOf(_ any, err error) error { return err }

// setUp makes concurrent calls that are not measured.
func (c *zoneClient) setUp(count int, call zoneCall) {
	if c.err == nil {
		c.err = errOf(withoutFailures(repeatCall(call, count, 0), nil))
	}
}

func (c *zoneClient) grant(count int) {
	c.leases = make([]clientv3.LeaseID, count)
	c.setUp(count, func(ctx context.Context, i int) error {
		lease, err := c.Grant(ctx, 3600)
		if err == nil {
			c.leases[i] = lease.ID
		}
		return err
	})
}

// storedPrefix has the keys of fill.
const storedPrefix = keyPrefix + "stored/"

func callerKey(caller int) string { return fmt.Sprintf("%s%d/", keyPrefix, caller) }

func halfRandom(size int) string {
	data := make([]byte, size)
	rand.Read(data[size/2:])
	return string(data)
}

func putOps(prefix string, count, size int, options ...clientv3.OpOption) []clientv3.Op {
	ops := make([]clientv3.Op, count)
	for i := range ops {
		ops[i] = clientv3.OpPut(fmt.Sprint(prefix, i), halfRandom(size), options...)
	}
	return ops
}

// fill returns the revision of its first write.
func (c *zoneClient) fill(count, size int, options ...clientv3.OpOption) (revision int64) {
	for ops := range slices.Chunk(putOps(storedPrefix, count, size, options...), min(128, 1_000_000/size)) {
		c.setUp(1, func(ctx context.Context, _ int) error {
			done, err := c.root.Txn(ctx).Then(ops...).Commit()
			if err == nil {
				revision = cmp.Or(revision, done.Header.Revision)
			}
			return err
		})
	}
	return revision
}

// watch returns once the server has created the watch.
func (c *zoneClient) watch(key string) clientv3.WatchChan {
	responses := c.Watch(c.Ctx(), key, clientv3.WithCreatedNotify())
	c.setUp(1, func(ctx context.Context, _ int) error { return receiveEvents(ctx, responses, 0) })
	return responses
}

// receiveEvents waits for at least one response, and for so many events.
func receiveEvents(ctx context.Context, responses clientv3.WatchChan, events int) error {
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case response, isOpen := <-responses:
			if !isOpen {
				return errors.New("the watch was closed")
			}
			if events -= len(response.Events); events <= 0 || response.Err() != nil {
				return response.Err()
			}
		}
	}
}

// cleanUp leaves no key, lease or history for the next row.
func (c *zoneClient) cleanUp() error {
	defer c.Close()
	c.err = nil
	c.setUp(len(c.leases), func(ctx context.Context, i int) error { return errOf(c.Revoke(ctx, c.leases[i])) })
	c.setUp(1, func(ctx context.Context, _ int) error {
		// The put ensures a revision that is not compacted yet.
		if _, err := c.root.Put(ctx, keyPrefix, ""); err != nil {
			return err
		}
		deleted, err := c.root.Delete(ctx, keyPrefix, clientv3.WithPrefix())
		if err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(c.Ctx(), joinPatience)
		defer cancel()
		return errOf(c.root.Compact(ctx, deleted.Header.Revision, clientv3.WithCompactPhysical()))
	})
	return c.err
}
