package operations

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	h "rusd/tests/harness"
	"rusd/tests/namespace"
)

const (
	regionsApart = 70 * time.Millisecond
	standbyHost  = 4
	spareHost    = 7
)

// login returns a client with TLS, whose user is that of the password and not that of the certificate.
func (s *hosts) login(on ...int) *clientv3.Client {
	file := func(name string) string { return filepath.Join(s.home, name) }
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM([]byte(read(file("ca.crt"))))
	config.Certificates = append(config.Certificates, h.Must(tls.LoadX509KeyPair(file("m1.crt"), file("m1.key"))))
	var endpoints []string
	for _, n := range on {
		endpoints = append(endpoints, "https://"+s.address(n)+":2379")
	}
	client := h.Need(clientv3.New(clientv3.Config{
		Endpoints: endpoints, TLS: config, DialTimeout: patience, Logger: zap.NewNop(),
		Username: "root", Password: strings.TrimSpace(read(file("root.password"))),
	}))(s.t)
	s.t.Cleanup(func() { client.Close() })
	return client
}

// writer puts numbered keys, one at a time. It repeats a put that has failed.
type writer struct {
	prefix                 string
	acknowledged, revision atomic.Int64
	stop                   func()
}

func (w *writer) key(number int64) string { return fmt.Sprintf("%s%08d", w.prefix, number) }

func startWriter(t *testing.T, client *clientv3.Client, prefix string) *writer {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	pause := time.Duration(h.Size(40, 5)) * time.Millisecond
	w := &writer{prefix: prefix, stop: func() { cancel(); running.Wait() }}
	running.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(pause) {
			attempt, cancel := context.WithTimeout(ctx, 5*time.Second)
			if put, err := client.Put(attempt, w.key(w.acknowledged.Load()), strings.Repeat("v", 1000)); err == nil {
				w.revision.Store(put.Header.Revision)
				w.acknowledged.Add(1)
			}
			cancel()
		}
	})
	t.Cleanup(w.stop)
	return w
}

// advance waits for further writes, and logs their rate.
func (w *writer) advance(t *testing.T, when string) {
	t.Helper()
	const count = 10
	began := time.Now()
	h.Check(t, h.UntilCount(patience, "writes "+when, w.acknowledged.Load()+count, w.acknowledged.Load))
	t.Logf("%d writes %s: %v", count, when, time.Since(began).Round(time.Millisecond))
}

// kept returns how many of the keys a cluster has. They must be the first ones.
func (w *writer) kept(t *testing.T, client *clientv3.Client) int64 {
	t.Helper()
	got := h.Need(client.Get(t.Context(), w.prefix, clientv3.WithPrefix(), clientv3.WithKeysOnly()))(t)
	for number, pair := range got.Kvs {
		if want := w.key(int64(number)); string(pair.Key) != want {
			t.Fatalf("the cluster has %s, but lacks %s", pair.Key, want)
		}
	}
	return got.Count
}

// awaitStandby waits until the standby has every write that is acknowledged now, and returns their number.
func (s *hosts) awaitStandby(w *writer) int64 {
	s.t.Helper()
	count := w.acknowledged.Load()
	await(s.t, w.key(count-1), func() string { return s.etcdctl(standbyHost, "get --consistency s --keys-only "+w.key(count-1)) })
	return count
}

// awaitLag waits until the leader exports such a lag.
func (s *hosts) awaitLag(condition string) {
	s.t.Helper()
	await(s.t, "rusd_standby_lag_seconds", func() string {
		return s.run(1, `curl -fsS 'http://10.0.0.[1-3]:2381/metrics' | awk '/^rusd_standby_lag_seconds/ && $2 `+condition+`'`)
	})
}

func (s *hosts) addToRegion(region namespace.Region, n int, configuration string) {
	s.install(n, h.SubjectBin())
	region.Take(n)
	s.follow("Issue a member certificate", n)
	s.follow(configuration, n)
}

func (s *hosts) addStandby() {
	s.set("PEER", s.address(1))
	s.follow("Add the standby", standbyHost)
	s.awaitLag("< 30")
}

// skipWaits spares each change of the membership the 5 s for which the voters must have been connected.
func (s *hosts) skipWaits(on ...int) {
	const dropIns = "etc/systemd/system/rusd.service.d"
	for _, n := range on {
		h.Check(s.t, os.MkdirAll(filepath.Join(s.root(n), dropIns), 0o700))
		s.write(n, dropIns+"/quick.conf", "[Service]\nEnvironment=ETCD_STRICT_RECONFIG_CHECK=false\nEnvironment=ETCD_BCRYPT_COST=4\n")
	}
}

// The short form skips those waits, moves back from the forced member alone, and does not add the standby again.
func TestRegionalFailover(t *testing.T) {
	namespace.Run(t, syscall.CLONE_NEWNET|syscall.CLONE_NEWPID, func(t *testing.T) {
		s, page := newHosts(t), h.Chapter{}
		for _, chapter := range h.Chapters("guides/regions.md") {
			maps.Copy(page, chapter)
		}
		delete(page, shellSetup)
		maps.Copy(s.steps, page)
		region := s.network.AddRegion(regionsApart)
		if testing.Short() {
			s.skipWaits(1, 2, 3, standbyHost)
		}
		s.bootstrap("production")
		s.etcdctl(1, "put /app/a first")
		load := startWriter(t, s.login(1, 2, 3), "/before/")
		load.advance(t, "without a standby")

		s.addToRegion(region, standbyHost, "Configure a production member")
		s.addStandby()
		contains(t, s.follow("Check the standby", 1), "m4-standby", " s behind)")
		load.advance(t, "beside the standby")
		region.Cut()
		s.awaitLag("> 3")
		load.advance(t, "while the link is cut")
		region.Mend()
		exported := s.awaitStandby(load)

		s.follow("Export the standby", standbyHost)
		s.addToRegion(region, spareHost, "Configure the member")
		s.follow("Restore the export", spareHost)
		if kept := load.kept(t, s.login(spareHost)); kept < exported {
			t.Errorf("the drill has %d of %d keys", kept, exported)
		}
		s.follow("End the drill", spareHost)
		load.advance(t, "after the drill")

		replicated := s.awaitStandby(load)
		region.Cut()
		s.kill(1, 2, 3)
		load.stop()
		contains(t, s.follow("Choose the data", standbyHost), `"Revision"`)
		s.follow("Force the standby", standbyHost)
		region.Mend()
		forced := s.login(standbyHost)
		survived := load.kept(t, forced)
		t.Logf("the failover has kept %d of %d acknowledged writes", survived, load.acknowledged.Load())
		if survived < replicated {
			t.Errorf("the standby had %d keys", replicated)
		}
		after := startWriter(t, forced, "/after/")
		h.Check(t, h.UntilCount(patience, "a write after the failover", 1, after.acknowledged.Load))
		if old, raised := load.revision.Load(), after.revision.Load(); raised < old+1e9 {
			t.Errorf("the revision went from %d to %d", old, raised)
		}
		s.set("PEER", s.address(standbyHost))
		voters := []int{standbyHost}
		if !testing.Short() {
			for _, n := range []int{5, 6} {
				s.addToRegion(region, n, "Configure a production member")
				s.follow("Add the new member", n)
			}
			voters = []int{6, 5, standbyHost}
			s.follow("Check the three voters", standbyHost)
			s.expect("first", voters...)
		}

		served := func(n int) int { return strings.Count(read(s.root(n)+"/log"), "ready to serve client requests") }
		for n := 1; n <= 3; n++ {
			s.run(n, "systemctl start --no-block rusd")
		}
		for n := 1; n <= 3; n++ {
			// A running service holds this lock.
			s.run(n, `flock --timeout 120 "$ROOT/run/rusd.pid" true`)
			if served(n) != 1 {
				t.Errorf("m%d has served beside the forced member", n)
			}
			contains(t, read(s.root(n)+"/log"), "rusdutl snapshot export", "Do not force this member")
		}
		s.follow("Retire the old members", 1, 2, 3)
		if !testing.Short() {
			s.run(spareHost, "mv m1-before-failover.db drill.db")
			s.follow("Restore the export", spareHost)
			if kept := load.kept(t, s.login(spareHost)); kept == 0 {
				t.Error("the old member's file has no key")
			}
			s.follow("End the drill", spareHost)
		}

		s.follow("Add the new member", 1, 2, 3)
		after.stop()
		for _, n := range voters {
			s.set("OLD", fmt.Sprint("m", n))
			s.follow("Remove the old member", 1)
		}
		if !testing.Short() {
			s.expect("first", 1, 2, 3)
			s.addStandby()
		}
		s.follow("Check the result", 1)
		members := s.etcdctl(1, "member list")
		contains(t, members, "10.0.0.1:2379, false", "10.0.0.2:2379, false", "10.0.0.3:2379, false")
		if strings.Count(members, ", false") != 3 {
			t.Errorf("expected three voters:\n%s", members)
		}
		back := s.login(1, 2, 3)
		if before, since := load.kept(t, back), after.kept(t, back); before != survived || since < after.acknowledged.Load() {
			t.Errorf("the way back has kept %d of %d and %d of %d keys", before, survived, since, after.acknowledged.Load())
		}
		for heading := range page {
			if !slices.Contains(s.followed, heading) && (!testing.Short() || heading != "Check the three voters") {
				t.Errorf("the commands under %q were not run", heading)
			}
		}
	})
}
