// Package mixed tries clusters of etcd and rusd members under faults, and the
// ways from the one server to the other. It needs `scripts/tools.sh older-etcd` and the
// program of tests/history; scripts/mixed.sh runs it at length.
package mixed

import (
	"context"
	"flag"
	"os"
	"strings"
	"testing"
	"time"

	h "rusd/tests/harness"
	"rusd/tests/namespace"
)

// Clusters mostly wait, for elections and for peers to count as healthy.
func TestMain(m *testing.M) {
	flag.Set("test.parallel", "4")
	os.Exit(m.Run())
}

// kind is which server a member is.
type kind string

const (
	etcd35 kind = "etcd-3.5"
	etcd36 kind = "etcd-3.6"
	etcd37 kind = "etcd-3.7"
	rusd   kind = "rusd"
	// Older patches. They have no tool.
	etcd3521 kind = "etcd-3.5.21"
	etcd365  kind = "etcd-3.6.5"
	etcd370  kind = "etcd-3.7.0"
)

var etcds = []kind{etcd36, etcd37}

// programs are the server and its tool.
func (k kind) programs() (server, tool string) {
	switch k {
	case rusd:
		return h.SubjectBin(), h.RusdutlBin()
	case etcd37:
		return h.EtcdBin(), h.EtcdutlBin()
	}
	return h.EtcdBin() + strings.TrimPrefix(string(k), "etcd"), h.EtcdutlBin() + "-" + k.minor()
}

// minor is the version of an etcd, as 3.6.
func (k kind) minor() string { return strings.TrimPrefix(string(k), "etcd-")[:3] }

func (k kind) options() h.Options {
	server, _ := k.programs()
	return h.Options{Bin: server}
}

// within is a context for calls that may take so long.
func within(t testing.TB, patience time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	t.Cleanup(cancel)
	return ctx
}

// every does something at once, and then at a pace until the context ends.
func every(ctx context.Context, period time.Duration, do func()) {
	for tick := time.Tick(period); ctx.Err() == nil; {
		do()
		select {
		case <-tick:
		case <-ctx.Done():
		}
	}
}

// closeLater removes the members' logs with the test, unless that fails.
func closeLater(t testing.TB, c *h.Cluster) {
	t.Cleanup(func() {
		if !t.Failed() {
			c.Close()
			return
		}
		for _, m := range c.Members {
			t.Logf("%s (%x) in %s:\n%s", m.Name, m.ID, m.LogPath(), m.LogTail(10))
		}
	})
}

// volumeBytes is far more than any member here needs.
const volumeBytes = 1 << 30

// giveDisk puts a member's data into memory, where space can be taken away, and
// no slow sync brings an election that nobody asked for.
func giveDisk(t *testing.T, m *h.Member) *namespace.Volume {
	volume := namespace.Mount(t, m.DataDir(), volumeBytes)
	t.Cleanup(m.Kill)
	return volume
}

// found starts the members that are reserved, and waits until each could be adopted.
func found(t testing.TB, c *h.Cluster) {
	var founders []string
	for _, m := range c.Members {
		founders = append(founders, m.Name+"="+m.PeerURL)
	}
	h.Check(t, c.Found(founders))
	for _, m := range c.Members {
		h.Check(t, m.AwaitClusterVersion())
	}
}
