package differential

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	h "rusd/tests/harness"
)

const valueBytes = 16 << 10

// reading has the value of every sample of one member.
type reading map[string]float64

// sum adds up the samples that match a selector: a name, then parts of labels, separated by "|".
func (r reading) sum(selector string) (total float64) {
	parts := strings.Split(selector, "|")
	for sample, value := range r {
		name, labels, _ := strings.Cut(sample, "{")
		lacks := func(part string) bool { return !strings.Contains(labels, part) }
		if name == parts[0] && !slices.ContainsFunc(parts[1:], lacks) {
			total += value
		}
	}
	return total
}

// monitored is a cluster whose metrics are watched.
type monitored struct {
	*h.Cluster
	t *testing.T
}

func (c monitored) read(m *h.Member) reading {
	c.t.Helper()
	samples := reading{}
	response := h.Need(http.Get(m.ClientURL + "/metrics"))(c.t)
	defer response.Body.Close()
	for line := range strings.SplitSeq(string(h.Need(io.ReadAll(response.Body))(c.t)), "\n") {
		if space := strings.LastIndexByte(line, ' '); space > 0 && line[0] != '#' {
			samples[line[:space]] = number(line[space+1:])
		}
	}
	return samples
}

// rises repeats act until each series has risen on one of the members.
func (c monitored) rises(when string, members []*h.Member, act func(), selectors ...string) {
	c.t.Helper()
	before := map[*h.Member]reading{}
	for _, m := range members {
		before[m] = c.read(m)
	}
	err := h.Until(h.Patience, func() error {
		act()
		for _, m := range members {
			now := c.read(m)
			selectors = slices.DeleteFunc(selectors, func(s string) bool { return now.sum(s) > before[m].sum(s) })
		}
		if len(selectors) > 0 {
			return fmt.Errorf("these do not rise: %q", selectors)
		}
		return nil
	})
	if err != nil {
		c.t.Errorf("%s: %v", when, err)
	}
}

// reaches waits until a function of a member's metrics has a value.
func (c monitored) reaches(what string, m *h.Member, want float64, value func(reading) float64) {
	c.t.Helper()
	h.Check(c.t, h.UntilSlowly(h.Patience, func() error {
		if got := value(c.read(m)); got != want {
			return fmt.Errorf("%s is %v, not %v", what, got, want)
		}
		return nil
	}))
}

func (c monitored) gauge(m *h.Member, name string, want float64) {
	c.t.Helper()
	c.reaches(name, m, want, func(r reading) float64 { return r.sum(name) })
}

// openStreams checks the dashboard's count of open watch and lease streams.
func (c monitored) openStreams(m *h.Member, want float64) {
	c.t.Helper()
	for _, labels := range []string{"|etcdserverpb.Watch|bidi_stream", "|etcdserverpb.Lease|bidi_stream"} {
		c.reaches("open streams of "+labels, m, want, func(r reading) float64 {
			return r.sum("grpc_server_started_total"+labels) - r.sum("grpc_server_handled_total"+labels)
		})
	}
}

// write and lookUp ignore errors: the metrics are what is compared.
func (c monitored) write(conn *grpc.ClientConn, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(c.t.Context(), timeout)
	defer cancel()
	value := make([]byte, valueBytes)
	rand.Read(value)
	pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte("k"), Value: value})
}

func (c monitored) lookUp(conn *grpc.ClientConn, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(c.t.Context(), timeout)
	defer cancel()
	pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte("k")})
}

func (c monitored) signal(signal syscall.Signal, members ...*h.Member) {
	for _, m := range members {
		h.Check(c.t, syscall.Kill(m.Pid(), signal))
	}
}

// roles returns the leader and the followers.
func (c monitored) roles() (*h.Member, []*h.Member) {
	leader := h.Need(c.Leader())(c.t)
	return leader, slices.DeleteFunc(c.Running(), func(m *h.Member) bool { return m == leader })
}

var clientTraffic = []string{"etcd_network_client_grpc_received_bytes_total", "etcd_network_client_grpc_sent_bytes_total"}

func (c monitored) clients(transport string, m *h.Member, conn *grpc.ClientConn) {
	c.rises("requests by "+transport, []*h.Member{m}, func() { c.write(conn, h.Patience); c.lookUp(conn, h.Patience) },
		append(clientTraffic, "grpc_server_started_total|unary|Put", `grpc_server_handled_total|Range|"OK"`,
			"grpc_server_handling_seconds_bucket|Put", "etcd_server_proposals_committed_total",
			"etcd_server_proposals_applied_total", "etcd_disk_wal_fsync_duration_seconds_bucket",
			"etcd_disk_backend_commit_duration_seconds_bucket", "etcd_mvcc_db_total_size_in_bytes",
			"etcd_mvcc_db_total_size_in_use_in_bytes", "etcd_network_peer_sent_bytes_total",
			"etcd_network_peer_received_bytes_total")...)

	ctx, closeStreams := context.WithCancel(c.t.Context())
	defer closeStreams()
	watch := h.Need(pb.NewWatchClient(conn).Watch(ctx))(c.t)
	renewals := h.Need(pb.NewLeaseClient(conn).LeaseKeepAlive(ctx))(c.t)
	c.rises("streams by "+transport, []*h.Member{m}, func() {
		create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("idle")}}
		h.Check(c.t, watch.Send(&pb.WatchRequest{RequestUnion: create}))
		h.Need(watch.Recv())(c.t)
		h.Check(c.t, renewals.Send(&pb.LeaseKeepAliveRequest{ID: 1}))
		h.Need(renewals.Recv())(c.t)
	}, append(clientTraffic, "etcd_debugging_mvcc_watcher_total", "grpc_server_msg_sent_total|Watch")...)
	c.openStreams(m, 1)
	closeStreams()
	c.openStreams(m, 0)
}

// learner is promoted too early, and then started. It needs a snapshot.
func (c monitored) learner(bin string) {
	const values = 64
	leader, followers := c.roles()
	for range values {
		c.write(leader.Conn, h.Patience)
	}
	written := float64(h.Need(leader.Status())(c.t).RaftIndex)
	for _, m := range c.Running() {
		h.Check(c.t, h.UntilSlowly(h.Patience, func() error {
			// rusd truncates its log once the engine has been idle and flushed. The last entries stay.
			if begins, isRusd := c.read(m)["rusd_raft_log_begins_after_index"]; isRusd && begins < written-values/2 {
				return fmt.Errorf("the log of %s still begins after %v", m.Name, begins)
			}
			return nil
		}))
	}
	asked, absent := followers[0], h.Need(c.Reserve(h.Options{Bin: bin}))(c.t)
	h.Check(c.t, asked.ChangeMembers(func(ctx context.Context, cluster pb.ClusterClient) error {
		added, err := cluster.MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: []string{absent.PeerURL}, IsLearner: true})
		absent.ID = added.GetMember().GetID()
		return err
	}))
	const failures = "etcd_server_learner_promote_failures|"
	c.rises("failed promotions", c.Running(), func() {
		ctx, cancel := context.WithTimeout(c.t.Context(), h.Patience)
		defer cancel()
		for _, id := range []uint64{absent.ID, asked.ID, 1} {
			pb.NewClusterClient(asked.Conn).MemberPromote(ctx, &pb.MemberPromoteRequest{ID: id})
		}
	}, failures+`Reason="etcdserver: can only promote a learner member which is in sync with leader"`,
		failures+`Reason="membership: can only promote a learner member"`, failures+`Reason="membership: ID not found"`,
		"grpc_server_handled_total|MemberPromote|FailedPrecondition")

	for _, m := range c.Running() {
		h.Check(c.t, m.CatchUp(asked))
	}
	h.Check(c.t, c.Join(absent, asked))
	defer absent.Kill()
	c.gauge(absent, "etcd_network_snapshot_receive_success", 1)
	const size = values * valueBytes
	c.reaches("received snapshot traffic", absent, size, func(r reading) float64 {
		return min(size, r.sum("etcd_network_peer_received_bytes_total"))
	})
	c.reaches("sent snapshot traffic", h.Need(c.Leader())(c.t), size, func(r reading) float64 {
		return min(size, r.sum(fmt.Sprintf(`etcd_network_peer_sent_bytes_total|To="%x"`, absent.ID)))
	})
}

// The quorum returns in time for the write, so only its client has given up.
func (c monitored) impatientClients() {
	leader, followers := c.roles()
	c.rises("clients that give up", []*h.Member{leader}, func() {
		c.signal(syscall.SIGSTOP, followers...)
		var calls sync.WaitGroup
		calls.Go(func() { c.write(leader.Conn, 300*time.Millisecond) })
		calls.Go(func() { c.lookUp(leader.Conn, 300*time.Millisecond) })
		calls.Wait()
		c.signal(syscall.SIGCONT, followers...)
		c.write(leader.Conn, h.Patience)
	}, "etcd_server_proposals_failed_total", "etcd_server_slow_apply_total")
}

func (c monitored) lostMembers() {
	leader, followers := c.roles()
	dead := followers[0]
	// The leader also fails to send its heartbeats, so the follower is the harder case.
	unsent := fmt.Sprintf(`etcd_network_peer_sent_failures_total|To="%x"`, dead.ID)
	c.rises("a dead peer, seen by a follower", followers[1:], dead.Kill, unsent)
	c.rises("a dead peer, seen by the leader", []*h.Member{leader, followers[1]}, func() {}, unsent)

	followers[1].Kill()
	c.gauge(leader, "etcd_server_has_leader", 0)
	c.gauge(leader, "etcd_server_is_leader", 0)
	c.rises("a lost quorum", []*h.Member{leader}, func() {
		var calls sync.WaitGroup
		calls.Go(func() { c.write(leader.Conn, h.Patience) })
		calls.Go(func() { c.lookUp(leader.Conn, h.Patience) })
		calls.Wait()
	}, "etcd_server_proposals_failed_total", "etcd_server_slow_read_indexes_total", "etcd_server_slow_apply_total",
		// etcd ends this Put with DeadlineExceeded and rusd with Unavailable. The mixin counts both as failed.
		"grpc_server_handled_total|Put", "grpc_server_handled_total|Range|Unavailable")

	c.rises("a new leader", []*h.Member{leader}, sync.OnceFunc(func() { h.Check(c.t, dead.Relaunch()) }),
		"etcd_server_leader_changes_seen_total", "etcd_server_has_leader")
	c.gauge(leader, "etcd_server_proposals_pending", 0)
}

// TestSeriesMoveAsInEtcd_P13 takes a cluster of each through the same load and
// faults. It covers the series of the etcd mixin's alerts and dashboards.
func TestSeriesMoveAsInEtcd_P13(t *testing.T) {
	t.Parallel()
	for label, bin := range map[string]string{"etcd": h.EtcdBin(), "rusd": h.SubjectBin()} {
		t.Run(label, func(t *testing.T) {
			t.Parallel()
			kinds := slices.Repeat([]h.Options{{Bin: bin}}, 3)
			flags := []string{"--metrics=extensive", "--quota-backend-bytes=1000000000", "--snapshot-count=10", "--snapshot-catchup-entries=5"}
			c := monitored{h.Need(h.StartCluster(kinds, flags...))(t), t}
			defer c.Close()
			m := c.Members[0]
			c.gauge(m, "etcd_server_has_leader", 1)
			c.gauge(m, "etcd_server_quota_backend_bytes", 1e9)
			c.clients("gRPC", m, m.Conn)
			gateway := h.Need(h.DialGateway(m.ClientURL, nil))(t)
			defer gateway.Close()
			c.clients("the gateway", m, gateway)
			for _, name := range []string{"etcd_network_peer_round_trip_time_seconds_count", "process_resident_memory_bytes"} {
				c.reaches("the sign of "+name, m, 1, func(r reading) float64 { return min(r.sum(name), 1) })
			}
			c.learner(bin)
			c.impatientClients()
			c.lostMembers()
		})
	}
}
