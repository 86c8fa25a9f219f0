package main

import (
	"context"
	"encoding/hex"
	"errors"
	"flag"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"rusd/tests/harness"
)

// trainingCluster is one deployment. The compiler optimizes code that none of them runs for size.
type trainingCluster struct {
	members int
	engine  string
	// secure means mutual TLS, auth, a continuous backup, and compression between members.
	secure bool
	// proxied sends the requests through the gRPC proxy.
	proxied bool
	// hasSlowDisks makes each Raft thread hand its appends over, as it does where a sync takes a millisecond.
	hasSlowDisks bool
	// weight multiplies the rounds.
	weight int
}

var trainingClusters = []trainingCluster{
	{members: 3, engine: "store", weight: 8, secure: true, hasSlowDisks: true},
	{members: 3, engine: "store", weight: 3},
	{members: 1, engine: "store", weight: 4},
	{members: 1, engine: "redb", weight: 1, proxied: true},
	{members: 1, engine: "sled", weight: 1},
}

// train runs the load from which scripts/dist.sh takes its profile. It shares no load with the benchmarks, and its pods
// have other seeds. It counts requests instead of seconds, so a slow host gives a similar profile.
func train(args []string) error {
	fs := flag.NewFlagSet("train", flag.ExitOnError)
	rounds := fs.Int("rounds", 12, "objects that each client creates, times the weight of the cluster")
	fs.Parse(args)
	for _, t := range trainingClusters {
		began := time.Now()
		if err := t.run(*rounds * t.weight); err != nil {
			return fmt.Errorf("training %+v: %w", t, err)
		}
		fmt.Printf("trained %+v in %v\n", t, time.Since(began).Round(time.Second))
	}
	return nil
}

func (t trainingCluster) run(rounds int) error {
	dir := scratch(scratch("").TempDir())
	defer os.RemoveAll(string(dir))
	opts := harness.Options{Bin: harness.SubjectBin()}
	// An instrumented server is slow, and must not time out. The small cache gives misses too.
	flags := []string{"--storage-engine=" + t.engine, "--election-timeout=5000", "--bcrypt-cost=4", "--engine-cache-bytes=8MiB"}
	if t.hasSlowDisks {
		flags = append(flags, "--raft-inline-append=false")
	}
	if t.secure {
		opts.TLS = harness.NewAuthority(dir, "ca").Issue(dir, "root")
		flags = append(flags, "--backup-url=file://"+dir.TempDir(), "--peer-compress-prefixes=/registry/pods/,/registry/events/")
	}
	cluster, err := harness.StartCluster(slices.Repeat([]harness.Options{opts}, t.members), flags...)
	if err != nil {
		return err
	}
	defer cluster.Close()
	config := clientv3.Config{TLS: opts.TLS.Client(), Logger: zap.NewNop(), DialTimeout: harness.Patience}
	for _, m := range cluster.Members {
		config.Endpoints = append(config.Endpoints, m.ClientURL)
	}
	load := t.load
	if t.proxied {
		load = t.loadThroughProxy
	}
	if err := load(config, rounds); err != nil {
		return err
	}
	// A server writes its profile when it exits. The first one also starts on its data.
	err = errors.Join(cluster.Members[0].Terminate(harness.Patience), cluster.Members[0].Respawn())
	for _, m := range cluster.Members {
		err = errors.Join(err, m.Terminate(harness.Patience))
	}
	return err
}

func (t trainingCluster) loadThroughProxy(config clientv3.Config, rounds int) error {
	proxy, err := harness.StartProxy(harness.SubjectBin(), "grpc-proxy", "--endpoints="+strings.Join(config.Endpoints, ","))
	if err != nil {
		return err
	}
	defer proxy.Close()
	config.Endpoints = []string{proxy.Addr}
	return errors.Join(t.load(config, rounds), proxy.Terminate(harness.Patience))
}

func (t trainingCluster) load(root clientv3.Config, rounds int) error {
	user := root
	if t.secure {
		if err := asTrainer(root, (*trainer).enableAuth); err != nil {
			return err
		}
		user.Username, user.Password = "app", "app"
	}
	// A lone client gets a wake-up for each request. Many clients get batches.
	if err := asTrainer(root, func(c *trainer) { c.resource("/registry/nodes/", 1, 8*rounds) }); err != nil {
		return err
	}
	if err := asTrainer(user, func(c *trainer) { c.everyday(rounds) }); err != nil {
		return err
	}
	errs := make([]error, 4)
	var wg sync.WaitGroup
	for i, kind := range []string{"pods", "events", "leases", "configmaps"} {
		wg.Go(func() {
			errs[i] = asTrainer([]clientv3.Config{root, user}[i%2], func(c *trainer) { c.resource("/registry/"+kind+"/", 8, rounds) })
		})
	}
	wg.Wait()
	return errors.Join(errors.Join(errs...), asTrainer(root, (*trainer).maintain))
}

// trainer is a client that stops at its first error.
type trainer struct {
	*clientv3.Client
	ctx  context.Context
	fail context.CancelCauseFunc
	// pause follows each call.
	pause time.Duration
}

func asTrainer(config clientv3.Config, work func(*trainer)) error {
	client, err := clientv3.New(config)
	if err != nil {
		return err
	}
	defer client.Close()
	limited, cancel := context.WithTimeout(context.Background(), time.Hour)
	defer cancel()
	ctx, fail := context.WithCancelCause(limited)
	defer fail(nil)
	work(&trainer{Client: client, ctx: ctx, fail: fail})
	return context.Cause(ctx)
}

func (c *trainer) ok(_ any, err error) bool {
	if err != nil {
		c.fail(err)
	}
	time.Sleep(c.pause)
	return err == nil
}

func (c *trainer) enableAuth() {
	for _, name := range []string{"root", "app"} {
		c.ok(c.UserAdd(c.ctx, name, name))
		c.ok(c.RoleAdd(c.ctx, name))
		c.ok(c.UserGrantRole(c.ctx, name, name))
	}
	c.ok(c.RoleGrantPermission(c.ctx, "app", "/registry/", "/registry0", clientv3.PermissionType(clientv3.PermReadWrite)))
	c.ok(c.AuthEnable(c.ctx))
}

// resource writes, reads and watches one prefix, as an API server does.
func (c *trainer) resource(prefix string, clients, rounds int) {
	lease, err := c.Grant(c.ctx, 3600)
	if !c.ok(lease, err) {
		return
	}
	var watchers, writers sync.WaitGroup
	watchers.Go(func() { c.follow(prefix, clientv3.WithPrevKV(), clientv3.WithProgressNotify()) })
	for client := range clients {
		watchers.Go(func() { c.follow(prefix) })
		writers.Go(func() {
			random := rand.NewChaCha8([32]byte{byte(client)})
			for round := 0; round < rounds && c.ctx.Err() == nil; round++ {
				c.object(fmt.Sprintf("%sns-%d/", prefix, client), round, lease.ID, random)
			}
		})
	}
	writers.Wait()
	c.ok(c.Revoke(c.ctx, lease.ID))
	c.ok(c.Put(c.ctx, prefix, "end"))
	watchers.Wait()
	c.list(prefix)
	// These read the history, from different revisions.
	watchers.Go(func() { c.follow(prefix, clientv3.WithRev(int64(1+rounds))) })
	c.follow(prefix, clientv3.WithPrevKV())
	watchers.Wait()
}

// everyday paces its calls, so that the server's threads sleep between them, and no event shares a response.
func (c *trainer) everyday(rounds int) {
	const prefix, streams = "/registry/endpoints/", 200
	now, err := c.Get(c.ctx, prefix)
	if !c.ok(now, err) {
		return
	}
	var watchers sync.WaitGroup
	for n := range streams {
		// The client library opens a stream for each set of metadata.
		own := *c
		own.ctx = metadata.AppendToOutgoingContext(c.ctx, "stream", fmt.Sprint(n))
		watchers.Go(func() { own.follow(prefix, clientv3.WithRev(now.Header.Revision+1)) })
	}
	c.pause = 20 * time.Millisecond
	for round := range 2 * rounds {
		c.ok(c.Put(c.ctx, prefix+"service", strings.Repeat("address,", 8<<(round%5))))
	}
	c.ok(c.Put(c.ctx, prefix, "end"))
	watchers.Wait()
	c.pause = 2 * time.Millisecond
	c.resource("/registry/services/", 1, 2*rounds)
}

// list reads a prefix whole, in a page, and as a stream. The pods are enough to be sent while they are read.
func (c *trainer) list(prefix string) {
	all := &pb.RangeRequest{Key: []byte(prefix), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(prefix))}
	for range 4 {
		c.ok(c.Get(c.ctx, prefix, clientv3.WithPrefix()))
		c.ok(c.Get(c.ctx, prefix, clientv3.WithPrefix(), clientv3.WithLimit(500)))
		chunks, err := pb.NewKVClient(c.ActiveConnection()).RangeStream(c.ctx, all, grpc.MaxCallRecvMsgSize(math.MaxInt32))
		for err == nil {
			_, err = chunks.Recv()
		}
		if err != io.EOF {
			c.fail(err)
		}
	}
}

// follow watches until the prefix itself is written as a key.
func (c *trainer) follow(prefix string, options ...clientv3.OpOption) {
	ctx, cancel := context.WithCancel(clientv3.WithRequireLeader(c.ctx))
	defer cancel()
	for response := range c.Watch(ctx, prefix, append([]clientv3.OpOption{clientv3.WithPrefix(), clientv3.WithRev(1)}, options...)...) {
		isEnd := func(event *clientv3.Event) bool { return string(event.Kv.Key) == prefix }
		if !c.ok(nil, response.Err()) || slices.ContainsFunc(response.Events, isEnd) {
			return
		}
	}
}

// object creates, updates and reads one object. Some rounds also list, delete or renew the lease.
func (c *trainer) object(namespace string, round int, lease clientv3.LeaseID, random *rand.ChaCha8) {
	name := func(n int) string { return fmt.Sprintf("%sobject-%08x", namespace, uint32(n)*2654435761) }
	key, noise := name(round), make([]byte, 16<<(round%7))
	random.Read(noise)
	value := hex.EncodeToString(noise) + strings.Repeat(`"f:spec":{},`, len(noise)/4)
	if strings.HasPrefix(namespace, "/registry/pods/") {
		value = string(newWorkload(rand.New(random)).pod(nil, round, round%podVersions))
	}
	var revision int64
	guarded := func(op clientv3.Op) {
		unchanged := clientv3.Compare(clientv3.ModRevision(key), "=", revision)
		response, err := c.Txn(c.ctx).If(unchanged).Then(op).Else(clientv3.OpGet(key)).Commit()
		if c.ok(response, err) {
			revision = response.Header.Revision
		}
	}
	guarded(clientv3.OpPut(key, value))
	c.ok(c.Get(c.ctx, key))
	guarded(clientv3.OpPut(key, value+"ready"))
	c.ok(c.Put(c.ctx, key+"/status", value[:len(noise)]))
	c.ok(c.Get(c.ctx, name(round/2)))
	c.ok(c.Get(c.ctx, name(round/3), clientv3.WithSerializable()))
	switch round % 8 {
	case 0:
		c.ok(c.Get(c.ctx, namespace, clientv3.WithPrefix(), clientv3.WithLimit(100)))
		c.ok(c.Get(c.ctx, key, clientv3.WithRange(namespace+"~"), clientv3.WithLimit(100), clientv3.WithRev(revision)))
	case 1, 5:
		guarded(clientv3.OpDelete(key))
		c.ok(c.Delete(c.ctx, key+"/status"))
	case 2:
		guarded(clientv3.OpPut(key, value, clientv3.WithLease(lease)))
		c.ok(c.KeepAliveOnce(c.ctx, lease))
	case 3:
		// A conflict.
		revision = 1
		guarded(clientv3.OpPut(key, value))
	case 4:
		c.ok(c.Get(c.ctx, namespace, clientv3.WithPrefix(), clientv3.WithCountOnly()))
		c.ok(nil, c.RequestProgress(clientv3.WithRequireLeader(c.ctx)))
	case 6:
		c.ok(c.Grant(c.ctx, 10))
	}
}

func (c *trainer) maintain() {
	if all, err := c.Get(c.ctx, "/", clientv3.WithPrefix(), clientv3.WithKeysOnly()); c.ok(all, err) {
		c.ok(c.Compact(c.ctx, all.Header.Revision, clientv3.WithCompactPhysical()))
	}
	c.ok(c.HashKV(c.ctx, c.Endpoints()[0], 0))
	c.ok(c.Defragment(c.ctx, c.Endpoints()[0]))
	if saved, err := c.SnapshotWithVersion(c.ctx); c.ok(saved, err) {
		defer saved.Snapshot.Close()
		c.ok(io.Copy(io.Discard, saved.Snapshot))
	}
}
