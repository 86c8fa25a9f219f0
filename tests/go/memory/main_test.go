// Package memory runs members with the smallest memory limit, and fails if one passes it.
package memory

import (
	"context"
	"crypto/rand"
	"flag"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"rusd/tests/harness"
)

const (
	limitBytes = 128 << 20
	// valueMax leaves room for a key within the default --max-request-bytes.
	valueMax = 1536<<10 - 1024
)

var moreFlags = flag.String("flags", "", "further flags for the limited members")
var withTLS = flag.Bool("tls", false, "use mutual TLS; only the mixed loads support it")

// noise does not compress.
var noise = func() []byte {
	data := make([]byte, 2*valueMax)
	rand.Read(data)
	return data
}()

// limited describes a member with the limit. The long form runs in a child cgroup, if one can be created.
func limited(t *testing.T) harness.Options {
	kind := harness.Options{Bin: harness.SubjectBin(), Flags: append(strings.Fields(*moreFlags), fmt.Sprint("--memory-limit=", limitBytes))}
	// CatchUp reads the progress of a restarted member there.
	kind.Flags = append(kind.Flags, fmt.Sprint("--listen-metrics-urls=http://127.0.0.1:", harness.Need(harness.FreePorts(1))(t)[0]))
	if testing.Short() {
		// The code of the debug build alone would take half of the cgroup.
		return kind
	}
	kind.Under = harness.InGroup(harness.Confine(t, limitBytes))
	return kind
}

func start(t *testing.T, kinds ...harness.Options) *harness.Cluster {
	if *withTLS {
		certificate := harness.NewAuthority(t, "ca").Issue(t, "member")
		for i := range kinds {
			kinds[i].TLS = certificate
		}
	}
	c := harness.Need(harness.StartCluster(kinds, "--quota-backend-bytes=8000000000"))(t)
	t.Cleanup(c.Close)
	return c
}

// gauge samples a member's memory until the test ends, and then fails it if the member has died or passed the limit.
// It returns a function that starts the member again after a kill.
func gauge(t *testing.T, m *harness.Member) (restart func()) {
	restart, peak := sample(t, m)
	t.Cleanup(func() {
		t.Logf("%s: peak %d MiB, now %d MiB", m.Name, peak.Load()>>20, harness.Anonymous(m.Pid())>>20)
		if peak.Load() > limitBytes || !m.Alive() {
			t.Errorf("%s has died or passed its limit\n%s", m.Name, m.LogTail(5))
		}
	})
	return restart
}

// sample is gauge without its verdict.
func sample(t *testing.T, m *harness.Member) (func(), *atomic.Int64) {
	var pid, peak atomic.Int64
	pid.Store(int64(m.Pid()))
	go func() {
		for ; t.Context().Err() == nil; time.Sleep(5 * time.Millisecond) {
			if used := harness.Anonymous(int(pid.Load())); used > peak.Load() {
				peak.Store(used)
			}
		}
	}()
	return func() {
		harness.Check(t, m.Relaunch())
		pid.Store(int64(m.Pid()))
	}, &peak
}

func one(t *testing.T) *harness.Member {
	m := start(t, limited(t)).Members[0]
	gauge(t, m)
	return m
}

func endOf(prefix string) []byte { return []byte(clientv3.GetPrefixRangeEnd(prefix)) }

func keyOf(prefix string, n int) []byte { return fmt.Appendf(nil, "%s%08d", prefix, n) }

func valueOf(n, size int) []byte { return noise[n*7919%valueMax:][:size] }

func putOp(put *pb.PutRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}}
}

// fill writes the keys from first to end, in transactions of the largest size.
func fill(ctx context.Context, conn *grpc.ClientConn, prefix string, first, end, size int) error {
	for step := min(128, max(1, valueMax/(size+len(prefix)+32))); first < end; first += step {
		txn := &pb.TxnRequest{}
		for n := first; n < min(end, first+step); n++ {
			txn.Success = append(txn.Success, putOp(&pb.PutRequest{Key: keyOf(prefix, n), Value: valueOf(n, size)}))
		}
		if _, err := pb.NewKVClient(conn).Txn(ctx, txn); err != nil {
			return err
		}
	}
	return nil
}

func remove(ctx context.Context, conn *grpc.ClientConn, prefix string, prevKV bool) (*pb.DeleteRangeResponse, error) {
	return pb.NewKVClient(conn).DeleteRange(ctx, &pb.DeleteRangeRequest{Key: []byte(prefix), RangeEnd: endOf(prefix), PrevKv: prevKV})
}

// watch returns once the watch is created.
func watch(ctx context.Context, conn *grpc.ClientConn, create *pb.WatchCreateRequest) (pb.Watch_WatchClient, error) {
	stream, err := pb.NewWatchClient(conn).Watch(ctx)
	if err == nil {
		err = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}})
	}
	if err == nil {
		_, err = stream.Recv()
	}
	return stream, err
}

func isRefusal(err error) bool {
	return err != nil && strings.Contains(err.Error(), "too many requests")
}
