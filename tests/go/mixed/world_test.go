package mixed

import (
	"crypto/sha3"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	h "rusd/tests/harness"
	"rusd/tests/namespace"
)

// shortLog lets members forget their logs soon.
const shortLog = "--snapshot-catchup-entries=10"

// world is a cluster of rusd and one version of etcd under traffic. Each member
// has a host and a disk of its own.
type world struct {
	*h.Cluster
	t       *testing.T
	etcd    kind
	network namespace.Network
	// root is the certificate of members and clients; nil without TLS and auth.
	root    *h.Certificate
	kinds   map[*h.Member]kind
	volumes map[*h.Member]*namespace.Volume
	// present are the members that have not been removed.
	present []*h.Member
	traffic *traffic
}

func newWorld(t *testing.T, etcd kind, secure bool) *world {
	w := &world{
		Cluster: &h.Cluster{Flags: []string{"--bcrypt-cost=4"}},
		t:       t, etcd: etcd, network: namespace.NewNetwork(t),
		kinds: map[*h.Member]kind{}, volumes: map[*h.Member]*namespace.Volume{},
	}
	// Whoever leads also compares the members by itself, and raises an alarm.
	prefix, gate := "--", "--feature-gates=CompactHashCheck=true"
	if etcd.minor() == "3.5" {
		prefix, gate = "--experimental-", "--experimental-compact-hash-check-enabled"
	}
	w.Flags = append(w.Flags, gate, prefix+"corrupt-check-time=2s", prefix+"compact-hash-check-time=3s", prefix+"watch-progress-notify-interval=200ms")
	if secure {
		w.root = h.NewAuthority(t, "ca").Issue(t, "root", func(c *h.Certificate) {
			// Four members, and the test itself.
			for _, host := range []byte{1, 2, 3, 4, 254} {
				c.IPAddresses = append(c.IPAddresses, net.IPv4(10, 0, 0, host), net.IPv4(10, 0, 1, host))
			}
		})
	}
	closeLater(t, w.Cluster)
	return w
}

func (w *world) reserve(k kind) *h.Member {
	options := k.options()
	if k == rusd {
		options.Flags = w.rusdFlags()
		if w.etcd == etcd36 {
			options.Flags = append(options.Flags, "--report-version=3.6.14")
		}
	}
	return w.reserveWith(k, options)
}

func (w *world) rusdFlags() []string {
	flags := []string{"--engine-persist-interval=500ms", "--raft-log-segment-bytes=1048576"}
	if w.root != nil {
		flags = append(flags, "--compare-user=root", "--compare-password="+password)
	}
	return flags
}

func (w *world) reserveWith(k kind, options h.Options) *h.Member {
	options.TLS = w.root
	if w.traffic == nil {
		// Founders add a member without five seconds of waiting.
		options.Flags = append(options.Flags, "--strict-reconfig-check=false")
	}
	m := w.network.Reserve(w.Cluster, options)
	w.kinds[m], w.volumes[m] = k, giveDisk(w.t, m)
	w.present = append(w.present, m)
	w.t.Logf("%s is %s", m.Name, k)
	return m
}

// start founds the cluster, and starts clients that take a step in each period.
func (w *world) start(period time.Duration) {
	w.found()
	w.traffic = startTraffic(w.t, w.kinds, period)
}

func (w *world) found() {
	found(w.t, w.Cluster)
	addUser(w.t, w.present[0], "root")
	if w.root != nil {
		insist(w.t, pb.NewAuthClient(w.present[0].Conn).AuthEnable, &pb.AuthEnableRequest{})
	}
}

func (w *world) without(m *h.Member) []*h.Member {
	return slices.DeleteFunc(slices.Clone(w.present), func(other *h.Member) bool { return other == m })
}

// fault takes a member away from its peers until it is healed.
type fault struct {
	name   string
	strike func(*world, *h.Member) (heal func())
}

var faults = []fault{
	{"kill", (*world).kill}, {"pause", (*world).pause}, {"partition", (*world).partition}, {"full-disk", (*world).fillDisk},
}

func (w *world) kill(m *h.Member) func() {
	if !m.Alive() {
		w.t.Fatalf("%s has ended by itself", m.Name)
	}
	m.Kill()
	return func() { restart(w.t, m) }
}

func (w *world) pause(m *h.Member) func() {
	h.Check(w.t, syscall.Kill(m.Pid(), syscall.SIGSTOP))
	return func() { h.Check(w.t, syscall.Kill(m.Pid(), syscall.SIGCONT)) }
}

func (w *world) partition(m *h.Member) func() {
	w.network.Unplug(m)
	return func() { w.network.Plug(m) }
}

// fillDisk writes until the member has ended for want of space. It may stop following instead: among rusd members
// it pauses its log, and one that has fallen behind refuses the leader's snapshot.
func (w *world) fillDisk(m *h.Member) func() {
	const reason = "o space left"
	before, hasPaused := w.logged(m, reason), false
	// Up to 64 MB have to pass through a member, which may be a debug build on a busy machine.
	h.Check(w.t, h.Until(4*h.Patience, func() error {
		hasPaused = m.HasPausedLog() || strings.Contains(m.Metrics(), "\nrusd_snapshot_lacks_space 1")
		if hasPaused || !m.Alive() {
			return nil
		}
		w.volumes[m].Fill()
		// etcd has 64 MB allocated for its log, and may find room for all keys in its file.
		padding := &pb.DeleteRangeRequest{Key: sha3.SumSHAKE128(nil, 512<<10)}
		pb.NewKVClient(w.without(m)[0].Conn).DeleteRange(within(w.t, time.Second), padding)
		return errors.Join(w.disarm(w.without(m)[0]), w.traffic.ballast(w.without(m)[0]), fmt.Errorf("%s outlives its disk", m.Name))
	}))
	if !hasPaused && w.logged(m, reason) == before {
		w.t.Fatalf("%s exited without naming the full disk:\n%s", m.Name, m.LogTail(3))
	}
	h.Check(w.t, h.Until(h.Patience, func() error { return w.disarm(w.without(m)[0]) }))
	return func() {
		if m.Alive() {
			m.Kill()
		}
		w.volumes[m].Resize(volumeBytes)
		restart(w.t, m)
	}
}

// disarm clears NOSPACE, which rusd raises for the whole cluster when its disk is full.
func (w *world) disarm(through *h.Member) error {
	ctx, client := within(w.t, 2*time.Second), pb.NewMaintenanceClient(through.Conn)
	raised, err := client.Alarm(ctx, &pb.AlarmRequest{})
	for _, alarm := range raised.GetAlarms() {
		if alarm.Alarm == pb.AlarmType_NOSPACE {
			request := &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, MemberID: alarm.MemberID, Alarm: alarm.Alarm}
			_, failed := client.Alarm(ctx, request)
			err = errors.Join(err, failed)
		}
	}
	return err
}

// restart starts members at once, as etcd answers nothing without a quorum.
func restart(t testing.TB, members ...*h.Member) {
	t.Helper()
	errs := make([]error, len(members))
	var all sync.WaitGroup
	for i, m := range members {
		all.Go(func() { errs[i] = m.Restart() })
	}
	all.Wait()
	h.Check(t, errors.Join(errs...))
}

// leaveBehind makes the two other members forget what one that is away lacks.
// The first of them leads afterwards.
func (w *world) leaveBehind(away *h.Member) {
	stay := w.without(away)
	var lacks uint64
	for i, m := range stay {
		h.Check(w.t, h.Until(h.Patience, func() error {
			// A rusd that leads keeps its log for those who are away.
			leader := stay[1-i]
			h.Check(w.t, among(stay).Lead(leader))
			if lacks == 0 {
				// What is in the buffers of sockets still arrives. But a leader sends
				// little to a member that has not answered in its term.
				h.Check(w.t, errors.Join(among(stay).Lead(m), among(stay).Lead(leader)))
				lacks = statusOf(w.t, leader).RaftIndex + 10
			}
			if begins := w.logBegins(m); begins <= lacks {
				w.padLog(leader)
				return fmt.Errorf("the log of %s begins after %d, not %d", m.Name, begins, lacks)
			}
			return nil
		}))
	}
}

// padLog proposes entries that make no revision, whatever becomes of them.
func (w *world) padLog(at *h.Member) {
	var all sync.WaitGroup
	ctx, kv := within(w.t, 3*time.Second), pb.NewKVClient(at.Conn)
	for range 30 {
		all.Go(func() { kv.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: []byte("none")}) })
	}
	all.Wait()
}

var logBeginsMetric = regexp.MustCompile(`\nrusd_raft_log_begins_after_index (\d+)`)

// logBegins is an index up to which a member with a short log has no entries.
func (w *world) logBegins(m *h.Member) uint64 {
	if w.kinds[m] == rusd {
		_, metrics := w.get(m.ClientURL + "/metrics")
		return h.Need(strconv.ParseUint(logBeginsMetric.FindStringSubmatch(metrics)[1], 10, 64))(w.t)
	}
	// etcd cuts its log every hundred entries, and does not tell.
	const keptMax = 160
	return max(keptMax, statusOf(w.t, m).RaftAppliedIndex) - keptMax
}

func (w *world) get(url string) (code int, body string) {
	client := http.Client{Timeout: h.Patience, Transport: &http.Transport{TLSClientConfig: w.root.Client(), DisableKeepAlives: true}}
	response := h.Need(client.Get(url))(w.t)
	defer response.Body.Close()
	return response.StatusCode, string(h.Need(io.ReadAll(response.Body))(w.t))
}

func (w *world) logged(m *h.Member, text string) int {
	return strings.Count(string(h.Need(os.ReadFile(m.LogPath()))(w.t)), text)
}

func (w *world) snapshotsApplied(m *h.Member) int { return w.logged(m, `"applied snapshot"`) }

// finish checks what clients were told, and that all members have the same, by
// what they answer and by the word of each rusd.
func (w *world) finish() {
	w.traffic.finish()
	sameState(w.t, w.present)
	for _, m := range w.present {
		if w.kinds[m] != rusd {
			continue
		}
		h.Check(w.t, h.Until(h.Patience, func() error {
			code, findings := w.get(m.PeerURL + "/rusd/agreement")
			if code == http.StatusServiceUnavailable {
				return fmt.Errorf("%s cannot tell whether it agrees: %s", m.Name, findings)
			}
			if code != http.StatusOK {
				w.t.Errorf("%s does not agree: %d %s", m.Name, code, findings)
			}
			return nil
		}))
	}
}
