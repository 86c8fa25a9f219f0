package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"rusd/tests/harness"
)

// The rates are assumptions. They are per second, for 1,000 nodes.
const (
	podWriteRate, leaseWriteRate, eventRate, getRate = 100, 100, 40, 100
	podsPerNode                                      = 12
	// startingPods is how many pods are created between two versions of one.
	startingPods = 50
)

// controlPlane has three API servers. Each is a client of one member, and watches pods and leases.
type controlPlane struct {
	mixRun
	isEncrypted bool
	servers     []*clientv3.Client
	ctx         context.Context
	fail        context.CancelCauseFunc
	watches     sync.WaitGroup
	// newest is the revision of a recent write.
	newest atomic.Int64

	mu      sync.Mutex
	objects map[string]object
	// unseen has the watched writes that some server has not seen yet.
	unseen    map[objectVersion]*sentWrite
	latencies map[string]*histogram
}

type object struct{ revision, version int64 }

type objectVersion struct {
	key     string
	version int64
}

type sentWrite struct {
	due      time.Time
	watchers int
}

// startControlPlane connects the servers, stores the running pods, and starts the watches.
func startControlPlane(members []*harness.Member, run mixRun, isEncrypted bool) (p *controlPlane, err error) {
	p = &controlPlane{mixRun: run, isEncrypted: isEncrypted, objects: map[string]object{},
		unseen: map[objectVersion]*sentWrite{}, latencies: map[string]*histogram{}}
	p.ctx, p.fail = context.WithCancelCause(context.Background())
	for _, m := range members {
		server, err := clientv3.New(clientv3.Config{Endpoints: []string{m.Addr}, TLS: m.TLS(), DialTimeout: zoneTimeout, Logger: zap.NewNop()})
		if err != nil {
			p.close()
			return nil, err
		}
		p.servers = append(p.servers, server)
	}
	const batch = 4 * podsPerNode
	for from := 0; from < p.nodes*podsPerNode; from += batch {
		p.timed("fill", time.Now(), func(ctx context.Context) error { return p.storePods(ctx, from, min(from+batch, p.nodes*podsPerNode)) })
	}
	for _, server := range p.servers {
		for _, prefix := range []string{"/registry/pods/", "/registry/leases/"} {
			p.watches.Go(func() { p.watch(server, prefix) })
		}
	}
	return p, nil
}

func (p *controlPlane) close() {
	p.fail(nil)
	p.watches.Wait()
	for _, server := range p.servers {
		server.Close()
	}
}

func (p *controlPlane) pod(number, version int) (key, value string) {
	// Pods that are created together belong to different workloads.
	hash := uint32(number) * 2654435761
	content := p.workloads[int(hash>>8)%len(p.workloads)].pod(nil, number, version)
	return fmt.Sprintf("/registry/pods/team-%d/%08x", hash%64, hash), p.stored(content)
}

// small is an object that has the same fields as others of its size, and a quarter of its own.
func (p *controlPlane) small(bytes int) string {
	content := append(p.workloads[0][0][:bytes-bytes/4:bytes-bytes/4], make([]byte, bytes/4)...)
	scramble(content[bytes-bytes/4:])
	return p.stored(content)
}

func (p *controlPlane) stored(content []byte) string {
	if p.isEncrypted {
		scramble(content)
	}
	return string(content)
}

func scramble(content []byte) {
	var seed [32]byte
	copy(seed[:], fmt.Sprint(rand.Uint64()))
	rand.NewChaCha8(seed).Read(content)
}

func (p *controlPlane) storePods(ctx context.Context, from, to int) error {
	var puts []clientv3.Op
	for number := from; number < to; number++ {
		puts = append(puts, clientv3.OpPut(p.pod(number, podVersions-1)))
	}
	done, err := p.servers[0].Txn(ctx).Then(puts...).Commit()
	if err != nil {
		return err
	}
	for _, put := range puts {
		p.objects[string(put.KeyBytes())] = object{done.Header.Revision, 1}
	}
	p.newest.Store(done.Header.Revision)
	return nil
}

func (p *controlPlane) watch(server *clientv3.Client, prefix string) {
	options := []clientv3.OpOption{clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithRev(p.newest.Load() + 1)}
	for response := range server.Watch(clientv3.WithRequireLeader(p.ctx), prefix, options...) {
		if err := response.Err(); err != nil {
			p.fail(fmt.Errorf("watching %s: %w", prefix, err))
		}
		p.mu.Lock()
		for _, event := range response.Events {
			id := objectVersion{string(event.Kv.Key), event.Kv.Version}
			if sent := p.unseen[id]; sent != nil {
				p.histogram("event").add(time.Since(sent.due))
				if sent.watchers--; sent.watchers == 0 {
					delete(p.unseen, id)
				}
			}
		}
		p.mu.Unlock()
	}
}

// histogram needs the lock.
func (p *controlPlane) histogram(kind string) *histogram {
	if p.latencies[kind] == nil {
		p.latencies[kind] = &histogram{}
	}
	return p.latencies[kind]
}

func (p *controlPlane) quantile(kind string, share float64) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.histogram(kind).quantile(share)
}

// timed ends the load at the first failure.
func (p *controlPlane) timed(kind string, due time.Time, call func(context.Context) error) {
	ctx, cancel := context.WithTimeout(p.ctx, zoneTimeout)
	defer cancel()
	if err := call(ctx); err != nil {
		p.fail(fmt.Errorf("a %s: %w", kind, err))
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.histogram(kind).add(time.Since(due))
}

// write creates or updates an object, if nothing has changed it. After a conflict, it tries again as an API server does.
func (p *controlPlane) write(server *clientv3.Client, key, value string, watchers int) {
	due := time.Now()
	p.mu.Lock()
	known := p.objects[key]
	p.objects[key] = object{known.revision, known.version + 1}
	if watchers > 0 {
		p.unseen[objectVersion{key, known.version + 1}] = &sentWrite{due, watchers}
	}
	p.mu.Unlock()
	p.timed("write", due, func(ctx context.Context) error {
		for revision := known.revision; ; {
			unchanged := clientv3.Compare(clientv3.ModRevision(key), "=", revision)
			done, err := server.Txn(ctx).If(unchanged).Then(clientv3.OpPut(key, value)).Else(clientv3.OpGet(key)).Commit()
			if err != nil {
				return err
			}
			if done.Succeeded {
				p.newest.Store(done.Header.Revision)
				p.mu.Lock()
				defer p.mu.Unlock()
				p.objects[key] = object{done.Header.Revision, p.objects[key].version}
				return nil
			}
			found := done.Responses[0].GetResponseRange().Kvs
			if len(found) == 0 {
				return fmt.Errorf("%s is missing", key)
			}
			revision = found[0].ModRevision
		}
	})
}

// listPods reads all pods in pages of one revision, as a starting watch cache does.
func listPods(ctx context.Context, server *clientv3.Client) error {
	for key, revision := "/registry/pods/", int64(0); ; {
		page, err := server.Get(ctx, key, clientv3.WithRange("/registry/pods0"), clientv3.WithLimit(10_000), clientv3.WithRev(revision))
		if err != nil || !page.More {
			return err
		}
		if key = string(page.Kvs[len(page.Kvs)-1].Key) + "\x00"; revision == 0 {
			revision = page.Header.Revision
		}
	}
}

// load sends each kind of call at its rate, to the servers in turn, and waits for the last event.
func (p *controlPlane) load() error {
	var calls sync.WaitGroup
	start, scale := time.Now(), float64(p.nodes)/1000
	// gap returns the seconds from one call to the next.
	repeat := func(gap func() float64, call func(n int, server *clientv3.Client)) {
		calls.Go(func() {
			for n, at := 0, gap()/2; at < p.duration.Seconds(); n, at = n+1, at+gap() {
				if waitFor(p.ctx, time.Until(start.Add(time.Duration(at*float64(time.Second))))) {
					calls.Go(func() { call(n, p.servers[n%len(p.servers)]) })
				}
			}
		})
	}
	atRandom := func(seed uint64, rate float64) func() float64 {
		rnd := rand.New(rand.NewPCG(seed, 0))
		return func() float64 { return rnd.ExpFloat64() / (rate * scale) }
	}
	lease := func(n int) string { return fmt.Sprint("/registry/leases/kube-node-lease/node-", n%p.nodes) }
	repeat(atRandom(1, podWriteRate), func(n int, server *clientv3.Client) {
		version := n % podVersions
		key, value := p.pod(p.nodes*podsPerNode+n/podVersions-version*min(startingPods, p.nodes), version)
		p.write(server, key, value, len(p.servers))
	})
	repeat(atRandom(2, leaseWriteRate), func(n int, server *clientv3.Client) { p.write(server, lease(n), p.small(500), len(p.servers)) })
	repeat(atRandom(3, eventRate), func(n int, server *clientv3.Client) {
		p.write(server, fmt.Sprint("/registry/events/default/", n), p.small(700), 0)
	})
	repeat(atRandom(4, getRate), func(n int, server *clientv3.Client) {
		p.timed("get", time.Now(), func(ctx context.Context) error { return errOf(server.Get(ctx, lease(n))) })
	})
	repeat(func() float64 { return 20 }, func(_ int, server *clientv3.Client) {
		p.timed("list", time.Now(), func(ctx context.Context) error { return listPods(ctx, server) })
	})
	// Each compaction keeps the history since the previous one.
	var previous atomic.Int64
	previous.Store(p.newest.Load())
	repeat(func() float64 { return 30 }, func(_ int, server *clientv3.Client) {
		p.timed("compaction", time.Now(), func(ctx context.Context) error { return errOf(server.Compact(ctx, previous.Swap(p.newest.Load()))) })
	})
	calls.Wait()
	return first(context.Cause(p.ctx), p.awaitEvents())
}

func (p *controlPlane) awaitEvents() error {
	return harness.Until(zoneTimeout, func() error {
		p.mu.Lock()
		defer p.mu.Unlock()
		if len(p.unseen) > 0 && p.ctx.Err() == nil {
			return fmt.Errorf("the watches have missed %d writes", len(p.unseen))
		}
		return context.Cause(p.ctx)
	})
}
