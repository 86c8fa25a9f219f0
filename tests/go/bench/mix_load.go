package main

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"rusd/tests/harness"
)

// The rates are assumptions. They are per second, for 1,000 nodes.
const (
	podWriteRate, leaseWriteRate, eventRate, getRate = 100, 100, 40, 100
	podsPerNode                                      = 12
	// startingPods is how many pods are created between two versions of one.
	startingPods = 50
)

// The loads of a single member. Their rates are per second.
const (
	fanOutRate, fanOutStreams, fanOutKey = 10, 5000, "/fan-out"
	txnRate, txnKeys                     = 300, 1000
)

// controlPlane has the clients of one measurement. In the mix, each is the API server of one member.
type controlPlane struct {
	mixRun
	isEncrypted bool
	servers     []*clientv3.Client
	ctx         context.Context
	fail        context.CancelCauseFunc
	watches     sync.WaitGroup
	calls       sync.WaitGroup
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

// startControlPlane makes one connection for each element of members.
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
	return p, nil
}

// prepareMix stores the running pods, and watches pods and leases at each member.
func (p *controlPlane) prepareMix() {
	const batch = 4 * podsPerNode
	for from := 0; from < p.nodes*podsPerNode; from += batch {
		p.timed("fill", time.Now(), func(ctx context.Context) error { return p.storePods(ctx, from, min(from+batch, p.nodes*podsPerNode)) })
	}
	for _, server := range p.servers {
		for _, prefix := range []string{"/registry/pods/", "/registry/leases/"} {
			p.watch(server, &pb.WatchCreateRequest{Key: []byte(prefix), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(prefix)), PrevKv: true})
		}
	}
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

// watch opens a stream, and returns once the server has created the watch. A repeated or reordered event ends the load.
// It uses the client's gRPC stub, because the library's own watcher takes more CPU for an event than either server.
func (p *controlPlane) watch(server *clientv3.Client, request *pb.WatchCreateRequest) {
	stream, err := pb.NewWatchClient(server.ActiveConnection()).Watch(clientv3.WithRequireLeader(p.ctx), grpc.MaxCallRecvMsgSize(math.MaxInt32))
	if err == nil {
		create := &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: request}}
		err = pipeline(stream, 1, func(int) *pb.WatchRequest { return create }, func(r *pb.WatchResponse) bool { return r.Created && !r.Canceled })
	}
	p.watches.Go(func() {
		for revision := int64(0); err == nil; {
			var response *pb.WatchResponse
			if response, err = stream.Recv(); response.GetCanceled() {
				err = fmt.Errorf("the server cancelled it: %v", response)
			}
			for _, event := range response.GetEvents() {
				if event.Kv.ModRevision <= revision {
					err = fmt.Errorf("revision %d came after %d", event.Kv.ModRevision, revision)
				}
				revision = event.Kv.ModRevision
			}
			p.noteEvents(response.GetEvents())
		}
		p.fail(fmt.Errorf("watching %s: %w", request.Key, err))
	})
}

func (p *controlPlane) noteEvents(events []*mvccpb.Event) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, event := range events {
		id := objectVersion{string(event.Kv.Key), event.Kv.Version}
		if sent := p.unseen[id]; sent != nil {
			p.histogram("event").add(time.Since(sent.due))
			if sent.watchers--; sent.watchers == 0 {
				delete(p.unseen, id)
			}
		}
	}
}

// histogram needs the lock.
func (p *controlPlane) histogram(kind string) *histogram {
	if p.latencies[kind] == nil {
		p.latencies[kind] = &histogram{}
	}
	return p.latencies[kind]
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

// repeat starts calls in the background, at the servers in turn. gap returns the seconds from one call to the next.
func (p *controlPlane) repeat(gap func() float64, call func(n int, server *clientv3.Client)) {
	start := time.Now()
	p.calls.Go(func() {
		for n, at := 0, gap()/2; at < p.duration.Seconds(); n, at = n+1, at+gap() {
			if waitFor(p.ctx, time.Until(start.Add(time.Duration(at*float64(time.Second))))) {
				p.calls.Go(func() { call(n, p.servers[n%len(p.servers)]) })
			}
		}
	})
}

func every(seconds float64) func() float64 { return func() float64 { return seconds } }

func atRandom(seed uint64, rate float64) func() float64 {
	rnd := rand.New(rand.NewPCG(seed, 0))
	return func() float64 { return rnd.ExpFloat64() / rate }
}

// paceMix starts each kind of call at its rate.
func (p *controlPlane) paceMix() {
	scale := float64(p.nodes) / 1000
	lease := func(n int) string { return fmt.Sprint("/registry/leases/kube-node-lease/node-", n%p.nodes) }
	p.repeat(atRandom(1, scale*podWriteRate), func(n int, server *clientv3.Client) {
		version := n % podVersions
		key, value := p.pod(p.nodes*podsPerNode+n/podVersions-version*min(startingPods, p.nodes), version)
		p.write(server, key, value, len(p.servers))
	})
	p.repeat(atRandom(2, scale*leaseWriteRate), func(n int, server *clientv3.Client) { p.write(server, lease(n), p.small(500), len(p.servers)) })
	p.repeat(atRandom(3, scale*eventRate), func(n int, server *clientv3.Client) {
		p.write(server, fmt.Sprint("/registry/events/default/", n), p.small(700), 0)
	})
	p.repeat(atRandom(4, scale*getRate), func(n int, server *clientv3.Client) {
		p.timed("get", time.Now(), func(ctx context.Context) error { return errOf(server.Get(ctx, lease(n))) })
	})
	p.repeat(every(20), func(_ int, server *clientv3.Client) {
		p.timed("list", time.Now(), func(ctx context.Context) error { return listPods(ctx, server) })
	})
	// Each compaction keeps the history since the previous one.
	var previous atomic.Int64
	previous.Store(p.newest.Load())
	p.repeat(every(30), func(_ int, server *clientv3.Client) {
		p.timed("compaction", time.Now(), func(ctx context.Context) error { return errOf(server.Compact(ctx, previous.Swap(p.newest.Load()))) })
	})
}

func (p *controlPlane) prepareFanOut() {
	for n := range fanOutStreams {
		p.watch(p.servers[n%len(p.servers)], &pb.WatchCreateRequest{Key: []byte(fanOutKey)})
	}
}

// paceFanOut makes no change before all streams have the last one. So a slow host lowers the rate, and batches no events.
func (p *controlPlane) paceFanOut() {
	pace := time.Tick(time.Second / fanOutRate)
	for end := time.Now().Add(p.duration); time.Now().Before(end); <-pace {
		p.write(p.servers[0], fanOutKey, p.small(256), fanOutStreams)
		if err := p.finish(); err != nil {
			p.fail(err)
			return
		}
	}
}

func (p *controlPlane) paceTxns() {
	p.repeat(atRandom(1, txnRate), func(n int, server *clientv3.Client) {
		p.write(server, fmt.Sprint("/txns/", n%txnKeys), p.small(2000), 0)
	})
}

// finish waits for the last call, and for every event.
func (p *controlPlane) finish() error {
	p.calls.Wait()
	return harness.Until(zoneTimeout, func() error {
		p.mu.Lock()
		defer p.mu.Unlock()
		if len(p.unseen) > 0 && p.ctx.Err() == nil {
			return fmt.Errorf("the watches have missed %d writes", len(p.unseen))
		}
		return context.Cause(p.ctx)
	})
}
