// Package proxy tests `rusd gateway` and `rusd grpc-proxy`, in front of rusd and of etcd.
package proxy

import (
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	h "rusd/tests/harness"
)

const watchesOnMember = "etcd_debugging_mvcc_watcher_total"

func TestMain(m *testing.M) {
	// etcd's proxy does not make these promises.
	if !h.SelfCheck() {
		m.Run()
	}
}

// beforeEach runs a test with each product as the member.
func beforeEach(t *testing.T, test func(t *testing.T, bin string)) {
	t.Parallel()
	for name, bin := range map[string]string{"rusd": h.SubjectBin(), "etcd": h.EtcdBin()} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, bin)
		})
	}
}

// client calls one process, and fails the test on any error.
type client struct {
	*h.Server
	t    *testing.T
	ctx  context.Context
	conn *grpc.ClientConn
}

func connect(t *testing.T, s *h.Server) client {
	ctx, cancel := context.WithTimeout(t.Context(), 4*h.Patience)
	conn := h.Need(h.DialTLS(s.Addr, s.TLS()))(t)
	t.Cleanup(func() { cancel(); conn.Close() })
	return client{s, t, ctx, conn}
}

func startMember(t *testing.T, bin string, flags ...string) client {
	s := h.Need(h.Start(h.Options{Bin: bin, Flags: append(flags, "--bcrypt-cost=4")}))(t)
	t.Cleanup(s.Close)
	return connect(t, s)
}

// startTwin starts a member whose data is its own, but whose cluster has the ID of every other twin.
func startTwin(t *testing.T, bin string) client {
	const peer = "http://127.0.0.1:1"
	return startMember(t, bin, "--initial-advertise-peer-urls="+peer, "--initial-cluster=m0="+peer)
}

func start(t *testing.T, command, endpoints string, flags ...string) client {
	s := h.Need(h.StartProxy(h.SubjectBin(), command, append(flags, "--endpoints="+endpoints)...))(t)
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(s.LogTail(20))
		}
		s.Close()
	})
	return connect(t, s)
}

func (c client) with(key, value string) client {
	c.ctx = metadata.AppendToOutgoingContext(c.ctx, key, value)
	return c
}

func (c client) as(user string) client {
	login := &pb.AuthenticateRequest{Name: user, Password: "secret"}
	return c.with("token", h.Need(pb.NewAuthClient(c.conn).Authenticate(c.ctx, login))(c.t).Token)
}

func (c client) kv() pb.KVClient { return pb.NewKVClient(c.conn) }

func (c client) put(key, value string) int64 {
	c.t.Helper()
	return h.Need(c.kv().Put(c.ctx, &pb.PutRequest{Key: []byte(key), Value: []byte(value)}))(c.t).Header.Revision
}

func (c client) awaitSeries(path, series string, want float64) {
	c.t.Helper()
	await(c.t, fmt.Sprint(want), func() any {
		value, err := h.ScrapeSeries(c.ClientURL+path, series)
		if err != nil {
			return err
		}
		return value
	})
}

type stream struct {
	pb.Watch_WatchClient
	t *testing.T
}

func prefix(key string) *pb.WatchCreateRequest {
	return &pb.WatchCreateRequest{Key: []byte(key), RangeEnd: append([]byte(key[:len(key)-1]), key[len(key)-1]+1)}
}

func creating(request *pb.WatchCreateRequest) *pb.WatchRequest {
	return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: request}}
}

var progressRequest = &pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}}

func (c client) watch(requests ...*pb.WatchCreateRequest) stream {
	c.t.Helper()
	s := stream{h.Need(pb.NewWatchClient(c.conn).Watch(c.ctx))(c.t), c.t}
	for _, request := range requests {
		equal(c.t, s.create(request), "")
	}
	return s
}

// create returns the reason for a refusal.
func (s stream) create(request *pb.WatchCreateRequest) string {
	s.t.Helper()
	h.Check(s.t, s.Send(creating(request)))
	return s.next().CancelReason
}

func (s stream) next() *pb.WatchResponse {
	s.t.Helper()
	return h.Need(s.Recv())(s.t)
}

// expect reads one event of each revision from first through last.
func (s stream) expect(first, last int64) {
	s.t.Helper()
	for first <= last {
		response := s.next()
		equal(s.t, response.Canceled, false)
		for _, event := range response.Events {
			equal(s.t, event.Kv.ModRevision, first)
			first++
		}
	}
}

func equal[T comparable](t *testing.T, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("got %v, want %v", got, want)
	}
}

func contains(t *testing.T, got any, want string) {
	t.Helper()
	if !strings.Contains(fmt.Sprint(got), want) {
		t.Fatalf("got %v, want %q", got, want)
	}
}

func await(t *testing.T, want string, get func() any) {
	t.Helper()
	h.Check(t, h.Until(h.Patience, func() error {
		if got := fmt.Sprint(get()); got != want {
			return fmt.Errorf("got %s, want %s", got, want)
		}
		return nil
	}))
}

func errorOf[T any](_ T, err error) error { return err }

// link is the network between a proxy and a member.
type link struct {
	addr   string
	mu     sync.Mutex
	target string
	open   []net.Conn
}

func newLink(t *testing.T, target string) *link {
	l := &link{addr: freeAddr(), target: target}
	listener := h.Need(net.Listen("tcp", l.addr))(t)
	t.Cleanup(func() { listener.Close(); l.cut("") })
	go func() {
		for in, err := listener.Accept(); err == nil; in, err = listener.Accept() {
			l.forward(in)
		}
	}()
	return l
}

func freeAddr() string { return fmt.Sprint("127.0.0.1:", h.Must(h.FreePorts(1))[0]) }

func (l *link) forward(in net.Conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	out, err := net.Dial("tcp", l.target)
	if err != nil {
		in.Close()
		return
	}
	l.open = append(l.open, in, out)
	go func() { io.Copy(in, out); in.Close() }()
	go func() { io.Copy(out, in); out.Close() }()
}

// cut closes all connections. New ones go to the target, or fail if it is empty.
func (l *link) cut(target string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, conn := range l.open {
		conn.Close()
	}
	l.open, l.target = nil, target
}
