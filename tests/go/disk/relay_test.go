package disk

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	electionpb "go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	lockpb "go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding/gzip"
	health "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	h "rusd/tests/harness"
	"rusd/tests/namespace"
)

const refusal = "there is no connection available"

// trio is three members. The disk of the follower `full` can be filled.
type trio struct {
	*h.Cluster
	t            *testing.T
	ctx          context.Context
	volume       *namespace.Volume
	full, leader *h.Member
}

// startTrio gives the client ports mutual TLS with one certificate, and the peer ports with another. Either may be nil.
func startTrio(t *testing.T, clients, peers *h.Certificate, flags ...string) trio {
	ctx, cancel := context.WithTimeout(t.Context(), 5*h.Patience)
	t.Cleanup(cancel)
	c := trio{t: t, ctx: ctx, volume: namespace.Mount(t, filepath.Join(t.TempDir(), "data"), 256*mib)}
	// No leader is lost because the machine is busy.
	c.Cluster = &h.Cluster{Flags: append(flags, "--bcrypt-cost=4", "--election-timeout=3000")}
	t.Cleanup(c.Close)
	var initial []string
	for _, own := range [][]string{{"--data-dir=" + c.volume.Dir}, nil, nil} {
		m := h.Need(c.Reserve(h.Options{Bin: h.SubjectBin(), TLS: clients, Flags: own}))(t)
		if peers == nil {
			m.PeerURL = strings.Replace(m.PeerURL, "https", "http", 1)
		}
		initial = append(initial, m.Name+"="+m.PeerURL)
	}
	if peers != nil {
		c.Flags = append(c.Flags, peers.Flags("peer-")...)
	}
	h.Check(t, c.Found(initial))
	c.full, c.leader = c.Members[0], c.Members[1]
	h.Check(t, h.Until(h.Patience, func() error { return c.Lead(c.leader) }))
	return c
}

func (c trio) await(wanted health.HealthCheckResponse_ServingStatus, meanwhile func()) {
	c.t.Helper()
	h.Check(c.t, h.Until(h.Patience, func() error {
		meanwhile()
		got, err := health.NewHealthClient(c.full.Conn).Check(c.ctx, &health.HealthCheckRequest{})
		if err == nil && got.Status != wanted {
			err = fmt.Errorf("the member is %v\n%s", got.Status, c.full.LogTail(20))
		}
		return err
	}))
}

func (c trio) fill() { c.await(health.HealthCheckResponse_NOT_SERVING, c.volume.Fill) }

func (c trio) free() {
	c.volume.Resize(256 * mib)
	c.await(health.HealthCheckResponse_SERVING, func() {})
}

// addRoot adds a user with the root role, whose password is its name.
func (c trio) addRoot(ctx context.Context, name string) {
	auth := pb.NewAuthClient(c.leader.Conn)
	h.Need(auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: name, Password: name}))(c.t)
	h.Need(auth.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: name, Role: "root"}))(c.t)
}

func (c trio) enableAuth() {
	c.addRoot(c.ctx, "root")
	h.Need(pb.NewAuthClient(c.leader.Conn).AuthEnable(c.ctx, &pb.AuthEnableRequest{}))(c.t)
}

func (c trio) logIn(conn *grpc.ClientConn, name string) context.Context {
	c.t.Helper()
	login := h.Need(pb.NewAuthClient(conn).Authenticate(c.ctx, &pb.AuthenticateRequest{Name: name, Password: name}))(c.t)
	return metadata.AppendToOutgoingContext(c.ctx, "token", login.Token)
}

func (c trio) run(bin string, args ...string) string {
	flags := []string{"--endpoints=" + c.full.Addr, "--user=root:root", "--dial-timeout=1m", "--command-timeout=1m"}
	out, _ := exec.CommandContext(c.ctx, bin, append(args, flags...)...).CombinedOutput()
	return string(out)
}

func failure[T any](_ T, err error) error { return err }

func says(t *testing.T, got any, wanted string) {
	t.Helper()
	if !strings.Contains(fmt.Sprint(got), wanted) {
		t.Errorf("%q is not in: %.2000v", wanted, got)
	}
}

func watchFrom(ctx context.Context, conn *grpc.ClientConn, revision int64) (pb.Watch_WatchClient, error) {
	stream, err := pb.NewWatchClient(conn).Watch(ctx)
	if err != nil {
		return nil, err
	}
	create := &pb.WatchCreateRequest{Key: []byte("k"), RangeEnd: []byte("l"), StartRevision: revision}
	// Recv has the reason if this fails.
	_ = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}})
	return stream, failure(stream.Recv())
}

func TestRelayServesClientsAndSaysSo(t *testing.T) {
	namespace.Run(t, 0, func(t *testing.T) {
		c := startTrio(t, nil, nil)
		c.addRoot(c.ctx, "former")
		c.enableAuth()
		root, former := c.logIn(c.full.Conn, "root"), c.logIn(c.full.Conn, "former")
		local := h.Need(watchFrom(root, c.full.Conn, 0))(t)
		c.fill()
		says(t, failure(local.Recv()), "Unavailable")

		// The full member learns of neither change.
		c.addRoot(root, "newer")
		h.Need(pb.NewAuthClient(c.full.Conn).UserDelete(root, &pb.AuthUserDeleteRequest{Name: "former"}))(t)
		for _, conn := range []*grpc.ClientConn{c.full.Conn, h.Need(h.DialGateway(c.full.ClientURL, nil))(t)} {
			newer, maintenance := c.logIn(conn, "newer"), pb.NewMaintenanceClient(conn)
			c.useEachKindOfCall(newer, conn)
			says(t, h.Need(maintenance.Status(newer, &pb.StatusRequest{}))(t).Errors, "relaying: full_disk")
			if own := h.Need(maintenance.HashKV(newer, &pb.HashKVRequest{}))(t); own.Header.Revision != 1 {
				t.Errorf("the hash is not the member's own: %v", own)
			}
			says(t, failure(maintenance.HashKV(former, &pb.HashKVRequest{})), "invalid auth token")
			says(t, failure(maintenance.HashKV(c.ctx, &pb.HashKVRequest{})), "user name is empty")
			says(t, failure(pb.NewKVClient(conn).Range(former, &pb.RangeRequest{Key: []byte("k"), Serializable: true})), "invalid auth token")
			says(t, failure(pb.NewKVClient(conn).Range(newer, &pb.RangeRequest{Key: []byte("health")})), refusal)
		}
		for path, wanted := range map[string]string{
			"/livez": "ok", "/readyz": "full_disk", "/health": `"false"`, "/health?serializable=true": `"true"`, "/metrics": "\nrusd_member_relaying 1",
		} {
			says(t, c.full.Page(path), wanted)
		}
		says(t, c.run(h.RusdctlBin(), "doctor", "--skip-hash"), "m1 is relaying")

		relayed := h.Need(watchFrom(root, c.full.Conn, 0))(t)
		c.free()
		says(t, failure(relayed.Recv()), "Unavailable desc = rusd: this member has stopped relaying")
		resumed := h.Need(watchFrom(root, c.full.Conn, 0))(t)
		h.Need(pb.NewKVClient(c.full.Conn).Put(root, &pb.PutRequest{Key: []byte("k"), Value: []byte("afterwards")}))(t)
		says(t, h.Need(resumed.Recv())(t), "afterwards")
		says(t, c.run(h.EtcdctlBin(), "endpoint", "health"), "is healthy")

		// Without a peer, the member checks tokens only for the calls about itself.
		c.fill()
		c.Members[1].Kill()
		c.Members[2].Kill()
		h.Need(pb.NewMaintenanceClient(c.full.Conn).HashKV(root, &pb.HashKVRequest{}))(t)
		says(t, failure(pb.NewKVClient(c.full.Conn).Range(root, &pb.RangeRequest{Key: []byte("k"), Serializable: true})), refusal)
	})
}

func (c trio) useEachKindOfCall(ctx context.Context, conn *grpc.ClientConn) {
	t, kv, leases := c.t, pb.NewKVClient(conn), pb.NewLeaseClient(conn)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	watch := h.Need(watchFrom(ctx, conn, 0))(t)
	lease := h.Need(leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 600}))(t).ID
	large := bytes.Repeat(value(fmt.Sprint(lease)), 64)
	written := h.Need(kv.Put(ctx, &pb.PutRequest{Key: []byte("k"), Value: large, Lease: lease}, grpc.UseCompressor(gzip.Name)))(t)
	check := func(header *pb.ResponseHeader, got *mvccpb.KeyValue) {
		t.Helper()
		if header.MemberId != c.full.ID || header.Revision != written.Header.Revision || !bytes.Equal(got.Value, large) {
			t.Errorf("%d bytes with the header %v, after %v", len(got.Value), header, written)
		}
	}
	for _, serializable := range []bool{true, false} {
		got := h.Need(kv.Range(ctx, &pb.RangeRequest{Key: []byte("k"), Serializable: serializable}))(t)
		check(got.Header, got.Kvs[0])
	}
	event := h.Need(watch.Recv())(t)
	check(event.Header, event.Events[0].Kv)
	// The gateway has no RangeStream.
	if conn == c.full.Conn {
		chunk := h.Need(h.Need(kv.RangeStream(ctx, &pb.RangeRequest{Key: []byte("k")}))(t).Recv())(t).RangeResponse
		check(chunk.Header, chunk.Kvs[0])
	}
	renewals := h.Need(leases.LeaseKeepAlive(ctx))(t)
	h.Check(t, renewals.Send(&pb.LeaseKeepAliveRequest{ID: lease}))
	says(t, h.Need(renewals.Recv())(t).TTL, "600")
	says(t, status.Code(failure(leases.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: 1}))), "NotFound")

	var image []byte
	blobs := h.Need(pb.NewMaintenanceClient(conn).Snapshot(ctx, &pb.SnapshotRequest{}))(t)
	for blob, err := blobs.Recv(); err != io.EOF; blob, err = blobs.Recv() {
		h.Check(t, err)
		image = append(image, blob.Blob...)
	}
	if sum := sha256.Sum256(image[:len(image)-sha256.Size]); !bytes.HasSuffix(image, sum[:]) || !bytes.Contains(image, large) {
		t.Errorf("the snapshot of %d bytes is damaged or stale", len(image))
	}
}

func TestRelayReturnsNoOlderRevisionWithoutPeers(t *testing.T) {
	namespace.Run(t, 0, func(t *testing.T) {
		c := startTrio(t, nil, nil)
		c.fill()
		kv, put := pb.NewKVClient(c.full.Conn), &pb.PutRequest{Key: []byte("k")}
		h.Need(kv.Put(c.ctx, put))(t)
		says(t, c.text(http.Post(c.full.ClientURL+"/v3/lock/lock", "", strings.NewReader(`{"name":"bA=="}`))), `"key"`)
		says(t, c.openTunnelWithoutKey(), "is not signed")

		read := &pb.RangeRequest{Key: put.Key, Serializable: true}
		h.Need(pb.NewKVClient(c.Members[2].Conn).Range(c.ctx, &pb.RangeRequest{Key: put.Key}))(t)
		c.leader.Kill()
		says(t, h.Need(kv.Range(c.ctx, read))(t).Count, "1")
		c.Members[2].Kill()
		says(t, failure(kv.Range(c.ctx, read)), refusal)
		says(t, failure(kv.Put(c.ctx, put)), refusal)
		says(t, failure(h.Need(pb.NewMaintenanceClient(c.full.Conn).Snapshot(c.ctx, &pb.SnapshotRequest{}))(t).Recv()), refusal)
		h.Need(pb.NewClusterClient(c.full.Conn).MemberList(c.ctx, &pb.MemberListRequest{}))(t)
	})
}

// openTunnelWithoutKey has the full member's public headers. tests/cluster/peer_keys.rs also tries its key.
func (c trio) openTunnelWithoutKey() string {
	probed := h.Need(http.Get(c.full.PeerURL + "/raft/probing"))(c.t)
	defer probed.Body.Close()
	request := h.Must(http.NewRequestWithContext(c.ctx, "GET", c.leader.PeerURL+"/rusd/relay/open/1", nil))
	request.Header = probed.Header
	request.Header.Set("X-Server-From", fmt.Sprintf("%x", c.full.ID))
	request.Header.Set("X-Raft-To", fmt.Sprintf("%x", c.leader.ID))
	return c.text(http.DefaultClient.Do(request))
}

func (c trio) text(response *http.Response, err error) string {
	h.Check(c.t, err)
	defer response.Body.Close()
	return string(h.Need(io.ReadAll(response.Body))(c.t))
}

func TestRelayCarriesCredentialsOnlyOverTLS(t *testing.T) {
	put := &pb.PutRequest{Key: []byte("k")}
	for name, test := range map[string]func(*testing.T, *h.Certificate){
		"verified peers": func(t *testing.T, ca *h.Certificate) {
			audit := filepath.Join(t.TempDir(), "audit")
			c := startTrio(t, ca.Issue(t, "root"), ca.Issue(t, "peer"), "--audit-log="+audit)
			c.enableAuth()
			c.fill()
			h.Need(pb.NewKVClient(c.full.Conn).Put(c.ctx, put))(t)
			guest := h.Need(h.DialTLS(c.full.Addr, ca.Issue(t, "guest").Client()))(t)
			defer guest.Close()
			says(t, failure(pb.NewKVClient(guest).Put(c.ctx, put)), "permission denied")
			h.Check(t, h.Until(h.Patience, func() error {
				if records := h.Must(os.ReadFile(audit)); !bytes.Contains(records, []byte(`"guest"`)) {
					return fmt.Errorf("the audit log lacks the caller: %s", records)
				}
				return nil
			}))
			h.Need(pb.NewKVClient(guest).Put(c.logIn(guest, "root"), put))(t)
		},
		"a certificate and plain peers": func(t *testing.T, ca *h.Certificate) {
			c := startTrio(t, ca.Issue(t, "root"), nil)
			c.fill()
			c.useEachKindOfCall(c.ctx, c.full.Conn)
			c.enableAuth()
			says(t, failure(pb.NewKVClient(c.full.Conn).Put(c.ctx, put)), refusal)
			says(t, failure(pb.NewKVClient(c.full.Conn).Range(c.ctx, &pb.RangeRequest{Key: put.Key, Serializable: true})), refusal)
		},
		"a password and plain peers": func(t *testing.T, ca *h.Certificate) {
			c := startTrio(t, ca.Issue(t, "root"), nil, "--client-cert-auth=false")
			c.enableAuth()
			c.fill()
			says(t, failure(pb.NewAuthClient(c.full.Conn).Authenticate(c.ctx, &pb.AuthenticateRequest{Name: "root", Password: "root"})), refusal)
			h.Need(pb.NewKVClient(c.full.Conn).Put(c.logIn(c.leader.Conn, "root"), put))(t)
		},
	} {
		t.Run(name, func(t *testing.T) {
			namespace.Run(t, 0, func(t *testing.T) { test(t, h.NewAuthority(t, "ca")) })
		})
	}
}

func TestRelayKeepsHistoryLinearizable(t *testing.T) {
	namespace.Run(t, 0, func(t *testing.T) {
		c := startTrio(t, nil, nil)
		c.enableAuth()
		root, began := c.logIn(c.full.Conn, "root"), time.Now()
		load := &traffic{t: t, nowUs: func() int64 { return time.Since(began).Microseconds() }}
		defer load.stop()
		history := make(chan []*mvccpb.Event, 1)
		go func() { history <- eventsThrough(root, c.full, "k-last") }()
		for _, m := range append([]*h.Member{c.full, c.full}, c.Members...) {
			load.clients.Go(func() { load.work(root, m, m == c.full) })
		}
		for range h.Size(2, 10) {
			for _, change := range []func(){c.fill, c.free} {
				change()
				load.awaitAnswers(60)
			}
		}
		load.stop()
		h.Check(t, failure(load.send(root, c.leader, &pb.InternalRaftRequest{Put: &pb.PutRequest{Key: []byte("k-last")}})))
		record := h.Record{Calls: load.calls, History: <-history}
		h.Check(t, record.Check())
		t.Logf("%d calls, %d events", len(record.Calls), len(record.History))
	})
}

// eventsThrough watches one member until a key is written, and resumes as clients do.
func eventsThrough(ctx context.Context, m *h.Member, last string) (events []*mvccpb.Event) {
	for ctx.Err() == nil {
		// The first event has revision 2, and each revision has one event.
		stream, err := watchFrom(ctx, m.Conn, int64(2+len(events)))
		for err == nil {
			var response *pb.WatchResponse
			response, err = stream.Recv()
			events = append(events, response.GetEvents()...)
			if slices.ContainsFunc(response.GetEvents(), func(e *mvccpb.Event) bool { return string(e.Kv.Key) == last }) {
				return events
			}
		}
	}
	return events
}

// traffic is clients that repeat no request.
type traffic struct {
	t       *testing.T
	nowUs   func() int64
	clients sync.WaitGroup
	ends    atomic.Bool
	mu      sync.Mutex
	calls   []*h.Call
	// answers and returned are the number and the highest revision of the full member's responses.
	answers, returned atomic.Int64
}

func (l *traffic) stop() {
	l.ends.Store(true)
	l.clients.Wait()
}

// send records no refused write, so the checker reports one that takes effect.
func (l *traffic) send(ctx context.Context, m *h.Member, request *pb.InternalRaftRequest) (int64, error) {
	call := &h.Call{Member: m.Name, Request: request}
	err := call.Make(ctx, m.Conn, l.nowUs)
	if err == nil || request.Put != nil && !strings.Contains(err.Error(), refusal) {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.calls = append(l.calls, call)
	}
	return call.Revision, err
}

func (l *traffic) work(ctx context.Context, m *h.Member, isFull bool) {
	for pace := time.Tick(20 * time.Millisecond); !l.ends.Load(); <-pace {
		key := fmt.Append(nil, "k", rand.N(3))
		request := &pb.InternalRaftRequest{Range: &pb.RangeRequest{Key: key, Serializable: rand.N(2) == 0}}
		if rand.N(3) == 0 {
			request = &pb.InternalRaftRequest{Put: &pb.PutRequest{Key: key, Value: fmt.Append(nil, rand.Uint64())}}
		}
		floor := l.returned.Load()
		revision, err := l.send(ctx, m, request)
		if err != nil && status.Code(err) != codes.Unavailable || err == nil && isFull && revision < floor {
			l.t.Errorf("%v at %s: revision %d after %d, %v", request, m.Name, revision, floor, err)
			return
		}
		if err == nil && isFull {
			l.mu.Lock()
			l.returned.Store(max(l.returned.Load(), revision))
			l.mu.Unlock()
			l.answers.Add(1)
		}
	}
}

func (l *traffic) awaitAnswers(more int64) {
	goal := l.answers.Load() + more
	h.Check(l.t, h.Until(h.Patience, func() error {
		if missing := goal - l.answers.Load(); missing > 0 {
			return fmt.Errorf("the full member owes %d answers", missing)
		}
		return nil
	}))
}

func TestRelayedWatchesHaveNoEarlyHeaderAndOneFramePerMessage_W13(t *testing.T) {
	namespace.Run(t, 0, func(t *testing.T) {
		c := startTrio(t, nil, nil)
		c.fill()
		backlog := h.WriteBacklog(t, c.ctx, c.leader.Conn)
		backlog.CheckHeaders(c.full.Conn)
		backlog.CheckFrames(c.full.Server)
	})
}

// The old leader may be frozen, and a lease could expire before a ping finds that out.
func TestRelayedStreamsEndWhenTheLeaderChanges(t *testing.T) {
	namespace.Run(t, 0, func(t *testing.T) {
		c := startTrio(t, nil, nil)
		c.fill()
		ctx, cancel := context.WithTimeout(c.ctx, h.Patience)
		defer cancel()
		watch := h.Need(watchFrom(ctx, c.full.Conn, 0))(t)
		renewals := h.Need(pb.NewLeaseClient(c.full.Conn).LeaseKeepAlive(ctx))(t)
		h.Check(t, renewals.Send(&pb.LeaseKeepAliveRequest{ID: 1}))
		h.Need(renewals.Recv())(t)
		h.Check(t, c.Lead(c.Members[2]))
		says(t, failure(watch.Recv()), "Unavailable")
		says(t, failure(renewals.Recv()), "Unavailable")
	})
}

// The full member never learns of the users.
func TestRelayedStreamsEndWithTheirAccess_W08(t *testing.T) {
	namespace.Run(t, 0, func(t *testing.T) {
		c := startTrio(t, nil, nil)
		c.fill()
		anonymous := h.Need(watchFrom(c.ctx, c.full.Conn, 0))(t)
		c.enableAuth()
		says(t, failure(anonymous.Recv()), "Unavailable desc = rusd: access was withdrawn")
		root := c.logIn(c.leader.Conn, "root")
		c.addRoot(root, "ann")
		revoked := h.Need(watchFrom(c.logIn(c.full.Conn, "ann"), c.full.Conn, 0))(t)
		shared := h.Need(watchFrom(metadata.AppendToOutgoingContext(root, "rusd-shared-watch", "true"), c.full.Conn, 0))(t)
		kept := h.Need(watchFrom(root, c.full.Conn, 0))(t)
		h.Need(pb.NewAuthClient(c.leader.Conn).UserDelete(root, &pb.AuthUserDeleteRequest{Name: "ann"}))(t)
		h.Need(pb.NewKVClient(c.leader.Conn).Put(root, &pb.PutRequest{Key: []byte("k"), Value: []byte("later")}))(t)
		says(t, failure(revoked.Recv()), "Unavailable desc = rusd: access was withdrawn")
		says(t, failure(shared.Recv()), "Unavailable desc = rusd: access was withdrawn")
		says(t, h.Need(kept.Recv())(t), "later")
	})
}

func TestAnObserverEndsWhenItsMemberFillsAndALargeCandidateStillWins(t *testing.T) {
	namespace.Run(t, 0, func(t *testing.T) {
		c := startTrio(t, nil, nil)
		elections, name := electionpb.NewElectionClient(c.full.Conn), []byte("e")
		campaign := func(lease int64) (*electionpb.CampaignResponse, error) {
			return elections.Campaign(c.ctx, &electionpb.CampaignRequest{Name: name, Lease: lease, Value: make([]byte, 100_000)})
		}
		for _, id := range []int64{1, 2} {
			h.Need(pb.NewLeaseClient(c.full.Conn).LeaseGrant(c.ctx, &pb.LeaseGrantRequest{ID: id, TTL: 3600}))(t)
		}
		first, won := h.Need(campaign(1))(t), make(chan error, 1)
		go func() { won <- failure(campaign(2)) }()
		h.Check(t, h.Until(h.Patience, func() error {
			if own, err := pb.NewKVClient(c.full.Conn).Range(c.ctx, &pb.RangeRequest{Key: []byte("e/2")}); own.GetCount() != 1 {
				return fmt.Errorf("the second candidate is not in the queue: %v", err)
			}
			return nil
		}))
		observer := h.Need(elections.Observe(c.ctx, &electionpb.LeaderRequest{Name: name}))(t)
		h.Need(observer.Recv())(t)
		c.fill()
		says(t, failure(observer.Recv()), "Unavailable")
		h.Need(elections.Resign(c.ctx, &electionpb.ResignRequest{Leader: first.Leader}))(t)
		h.Check(t, <-won)
	})
}

// The delete of the waiter's key gets no reply from a paused log. No client waits for it.
func TestAShutdownOfARelayingMemberDoesNotWaitForAWaitersCleanUp(t *testing.T) {
	namespace.Run(t, 0, func(t *testing.T) {
		c := startTrio(t, nil, nil)
		locks, request := lockpb.NewLockClient(c.full.Conn), &lockpb.LockRequest{Name: []byte("n")}
		h.Need(locks.Lock(c.ctx, request))(t)
		ended := make(chan error, 1)
		go func() { ended <- failure(locks.Lock(c.ctx, request)) }()
		h.Check(t, h.Until(h.Patience, func() error {
			queue, err := pb.NewKVClient(c.full.Conn).Range(c.ctx, &pb.RangeRequest{Key: []byte("n/"), RangeEnd: []byte("n0")})
			if queue.GetCount() != 2 {
				return fmt.Errorf("the waiter is not in the queue: %v", err)
			}
			return nil
		}))
		c.fill()
		h.Check(t, c.full.Terminate(h.Patience))
		says(t, <-ended, "Unavailable")
		if log := c.full.LogTail(50); strings.Contains(log, "waiting for the unary calls") {
			t.Error(log)
		}
	})
}

func TestRelayPassesALockToEarlierWaitersInOrder(t *testing.T) {
	namespace.Run(t, 0, func(t *testing.T) {
		c := startTrio(t, nil, nil)
		c.enableAuth()
		root, locks := c.logIn(c.full.Conn, "root"), lockpb.NewLockClient(c.full.Conn)
		winners := make(chan string, 3)
		for id := int64(1); id <= 3; id++ {
			h.Need(pb.NewLeaseClient(c.full.Conn).LeaseGrant(root, &pb.LeaseGrantRequest{ID: id, TTL: 3600}))(t)
			go func() {
				held, err := locks.Lock(root, &lockpb.LockRequest{Name: []byte("n"), Lease: id})
				winners <- string(held.GetKey()) + status.Convert(err).Message()
			}()
			h.Check(t, h.Until(h.Patience, func() error {
				own, err := pb.NewKVClient(c.full.Conn).Range(root, &pb.RangeRequest{Key: fmt.Append(nil, "n/", id)})
				if own.GetCount() != 1 {
					return fmt.Errorf("lease %d is not in the queue: %v", id, err)
				}
				return nil
			}))
		}
		c.fill()
		for _, key := range []string{"n/1", "n/2", "n/3"} {
			if winner := <-winners; winner != key || len(winners) > 0 {
				t.Fatalf("the turn of %s went to %q and %d others", key, winner, len(winners))
			}
			h.Need(locks.Unlock(root, &lockpb.UnlockRequest{Key: []byte(key)}))(t)
		}
	})
}
