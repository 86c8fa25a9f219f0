package main

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	lockpb "go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/status"

	"rusd/tests/harness"
)

const (
	// requestEvery is the pace of each client.
	requestEvery = 200 * time.Millisecond
	// keptTTL is that of the leases that are kept alive. The leases of locks outlast the run.
	keptTTL, lockTTL = 10, 600
	// Each client also keeps bulkLeases on one stream. They are due together at second 16, when the faults have begun.
	// A server that renews them slowly loses the short lease behind them. A shorter TTL costs more CPU.
	bulkLeases, bulkTTL = 200, 48
	dataPrefix          = "/data/"
)

// application uses etcd's Go client, and adds no retries. It starts with a watch, a kept lease and a waiting Lock call
// at each of its endpoints. A single stream would meet the faulty member only by chance.
type application struct {
	*clientv3.Client
	name      string
	locks     lockpb.LockClient
	lockLease int64
	waiters   []*lockWaiter
	// renewers has a keep-alive stream for the ID of each member.
	renewers   map[uint64]clientv3.Lease
	lostLeases atomic.Int64

	mu sync.Mutex
	// calls are by key. Each has its own.
	calls  map[string]localCall
	errors map[string]int
	// watches has the event of each key, for each watch.
	watches []map[string]localCall
}

// lockWaiter is a Lock call that waits throughout the faults.
type lockWaiter struct {
	name    string
	heldKey []byte
	result  chan error
}

func startApplication(ctx context.Context, name string, members []*harness.Member) (*application, error) {
	// Jitter would move a reconnection by seconds. The other values are gRPC's defaults.
	redial := grpc.ConnectParams{Backoff: backoff.DefaultConfig, MinConnectTimeout: 20 * time.Second}
	redial.Backoff.Jitter = 0
	config := clientv3.Config{
		Context: ctx, Logger: zap.NewNop(), DialOptions: []grpc.DialOption{grpc.WithConnectParams(redial)},
		DialKeepAliveTime: 30 * time.Second, DialKeepAliveTimeout: 10 * time.Second,
	}
	for _, m := range members {
		config.Endpoints = append(config.Endpoints, m.ClientURL)
	}
	client, err := clientv3.New(config)
	if err != nil {
		return nil, err
	}
	a := &application{Client: client, name: name, locks: lockpb.NewLockClient(client.ActiveConnection()), calls: map[string]localCall{}, errors: map[string]int{}}
	a.renewers = map[uint64]clientv3.Lease{}
	reached := map[uint64]bool{}
	err = harness.Until(localDeadline, func() error {
		response, err := a.Get(ctx, name)
		if err != nil {
			return err
		}
		if reached[response.Header.MemberId] = true; len(reached) < len(members) {
			return errors.New("an endpoint is not connected")
		}
		return nil
	})
	// Each step makes one call through the client, so the round robin takes it to each endpoint.
	direct := members[0].Conn
	if err == nil {
		a.lockLease, err = grantLease(ctx, direct, lockTTL)
	}
	for _, step := range []func(context.Context, *grpc.ClientConn) error{a.startWatch, a.startWaiter, a.keepLease} {
		for i := 0; i < len(members) && err == nil; i++ {
			err = step(ctx, direct)
		}
	}
	return a, err
}

func grantLease(ctx context.Context, conn *grpc.ClientConn, ttl int64) (int64, error) {
	response, err := pb.NewLeaseClient(conn).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: ttl})
	return response.GetID(), err
}

func readPrefix(ctx context.Context, conn *grpc.ClientConn, prefix string) (*pb.RangeResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, localDeadline)
	defer cancel()
	return pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte(prefix), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(prefix))})
}

func (a *application) startWatch(ctx context.Context, _ *grpc.ClientConn) error {
	seen := map[string]localCall{}
	a.watches = append(a.watches, seen)
	responses := clientv3.NewWatcher(a.Client).Watch(ctx, dataPrefix+a.name, clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	if first := <-responses; !first.Created {
		return fmt.Errorf("the watch was not created: %v", first.Err())
	}
	go func() {
		for response := range responses {
			a.countError("watch", response.Err())
			a.mu.Lock()
			for _, event := range response.Events {
				seen[string(event.Kv.Key)] = localCall{done: time.Now(), revision: event.Kv.ModRevision}
			}
			a.mu.Unlock()
		}
	}()
	return nil
}

func (a *application) keepLease(ctx context.Context, direct *grpc.ClientConn) error {
	renewer := clientv3.NewLease(a.Client)
	member, err := a.grantAndRenew(ctx, direct, renewer, keptTTL)
	a.renewers[member] = renewer
	return err
}

// keepBulkLeases uses the stream at a given member, so that both sides meet the same faults.
func (a *application) keepBulkLeases(ctx context.Context, m *harness.Member) error {
	renewer := a.renewers[m.ID]
	if renewer == nil {
		return fmt.Errorf("no keep-alive stream has reached %s", m.Name)
	}
	var granting sync.WaitGroup
	errs := make([]error, bulkLeases)
	for i := range errs {
		granting.Go(func() { _, errs[i] = a.grantAndRenew(ctx, m.Conn, renewer, bulkTTL) })
	}
	granting.Wait()
	return cmp.Or(errs...)
}

// grantAndRenew grants a lease, and returns the ID of the member that has renewed it first.
func (a *application) grantAndRenew(ctx context.Context, direct *grpc.ClientConn, renewer clientv3.Lease, ttl int64) (uint64, error) {
	id, err := grantLease(ctx, direct, ttl)
	if err != nil {
		return 0, err
	}
	renewals, err := renewer.KeepAlive(ctx, clientv3.LeaseID(id))
	if err != nil {
		return 0, err
	}
	renewal := <-renewals
	if renewal == nil {
		return 0, errors.New("the lease was not renewed")
	}
	go func() {
		for range renewals {
		}
		a.lostLeases.Add(1)
	}()
	return renewal.GetMemberId(), nil
}

func (a *application) startWaiter(ctx context.Context, direct *grpc.ClientConn) error {
	w := &lockWaiter{name: fmt.Sprint("/held/", a.name, len(a.waiters)), result: make(chan error, 1)}
	a.waiters = append(a.waiters, w)
	holder, err := grantLease(ctx, direct, lockTTL)
	if err != nil {
		return err
	}
	held, err := lockpb.NewLockClient(direct).Lock(ctx, &lockpb.LockRequest{Name: []byte(w.name), Lease: holder})
	if err != nil {
		return err
	}
	w.heldKey = held.Key
	go func() {
		_, err := a.lockAndUnlock(ctx, w.name)
		w.result <- err
	}()
	return harness.Until(localDeadline, func() error {
		if keys, err := readPrefix(ctx, direct, w.name); keys.GetCount() != 2 {
			return fmt.Errorf("nobody waits for the lock %s: %v", w.name, err)
		}
		return nil
	})
}

// lockAndUnlock waits for a connection, as the library's own calls do.
func (a *application) lockAndUnlock(ctx context.Context, name string) (revision int64, err error) {
	held, err := a.locks.Lock(ctx, &lockpb.LockRequest{Name: []byte(name), Lease: a.lockLease}, grpc.WaitForReady(true))
	if err != nil {
		return 0, err
	}
	response, err := a.locks.Unlock(ctx, &lockpb.UnlockRequest{Key: held.Key}, grpc.WaitForReady(true))
	return response.GetHeader().GetRevision(), err
}

// valueFor returns 1,000 bytes that do not compress.
func valueFor(key string) string {
	value := make([]byte, 1000)
	rand.NewChaCha8(sha256.Sum256([]byte(key))).Read(value)
	return string(value)
}

// load sends requests whether or not earlier ones have returned. It returns how late it has been at most.
func (a *application) load(ctx context.Context, start time.Time, random *rand.Rand) (late time.Duration) {
	var requests sync.WaitGroup
	defer requests.Wait()
	kinds := []string{"put", "get"}
	for n := range int(loadEndsAt / requestEvery) {
		// In a fixed order, all puts would go to one of two endpoints.
		if n%2 == 0 && random.IntN(2) == 0 {
			kinds[0], kinds[1] = kinds[1], kinds[0]
		}
		call := localCall{kind: kinds[n%2], due: start.Add(time.Duration(n) * requestEvery)}
		if n%20 == 0 {
			call.kind = "lock"
		}
		time.Sleep(time.Until(call.due))
		late = max(late, time.Since(call.due))
		requests.Go(func() { a.send(ctx, call, fmt.Sprint(dataPrefix, a.name, "/", n)) })
	}
	return late
}

func (a *application) send(ctx context.Context, call localCall, key string) {
	ctx, cancel := context.WithTimeout(ctx, localDeadline)
	defer cancel()
	var err error
	switch call.kind {
	case "put":
		var response *clientv3.PutResponse
		if response, err = a.Put(ctx, key, valueFor(key)); err == nil {
			call.revision = response.Header.Revision
		}
	case "get":
		var response *clientv3.GetResponse
		if response, err = a.Get(ctx, dataPrefix+a.name, clientv3.WithPrefix(), clientv3.WithLimit(1)); err == nil {
			call.revision = response.Header.Revision
		}
	case "lock":
		call.revision, err = a.lockAndUnlock(ctx, "/lock"+key)
	}
	call.done = time.Now()
	a.countError(call.kind, err)
	a.mu.Lock()
	defer a.mu.Unlock()
	a.calls[key] = call
}

// answeredWithin counts the requests that have succeeded within a time.
func (a *application) answeredWithin(limit time.Duration) (count int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, call := range a.calls {
		if call.revision != 0 && call.done.Sub(call.due) <= limit {
			count++
		}
	}
	return count
}

func (a *application) countError(kind string, err error) {
	if err != nil {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.errors[fmt.Sprintf("%s: %.50s", kind, status.Convert(err).Message())]++
	}
}
