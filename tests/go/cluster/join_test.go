package cluster

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/tests/harness"
)

// advertisingElsewhere starts bin with an advertised peer URL on which nothing
// listens. A member without the flag is in that position: the default is localhost.
func advertisingElsewhere(t *testing.T, bin string) harness.Options {
	port := harness.Need(harness.FreePorts(1))(t)[0]
	return harness.Options{Bin: bin, Flags: []string{fmt.Sprint("--initial-advertise-peer-urls=http://127.0.0.1:", port)}}
}

// The third member joins while the second leads, so both are found only by --initial-cluster.
func TestAJoiningMemberTakesPeerURLsFromTheInitialCluster(t *testing.T) {
	t.Parallel()
	for label, bin := range map[string]string{"etcd": harness.EtcdBin(), "rusd": harness.SubjectBin()} {
		t.Run(label, func(t *testing.T) {
			t.Parallel()
			c := harness.Need(harness.StartCluster([]harness.Options{{Bin: bin}}, quick...))(t)
			t.Cleanup(c.Close)
			second := harness.Need(c.Reserve(advertisingElsewhere(t, bin)))(t)
			harness.Check(t, c.AddLearner(second, c.Members[0]))
			harness.Check(t, c.Promote(second, c.Members[0]))
			harness.Check(t, c.Lead(second))
			harness.Check(t, second.WaitReady(harness.Patience))
			third := harness.Need(c.Reserve(advertisingElsewhere(t, harness.SubjectBin())))(t)
			harness.Check(t, c.AddLearner(third, second))
			harness.Check(t, c.Promote(third, second))
		})
	}
}

func TestARestartedMemberAnnouncesThePeerURLOfTheMembership(t *testing.T) {
	t.Parallel()
	first := harness.Need(harness.Start(harness.Options{Bin: harness.SubjectBin(), Dir: t.TempDir()}))(t)
	defer first.Close()
	harness.Check(t, first.Terminate(harness.Patience))
	// It gets new ports, so its flags no longer have the listed URL.
	again := harness.Need(harness.Start(harness.Options{Bin: harness.SubjectBin(), Dir: first.Dir}))(t)
	defer again.Close()

	announced := make(chan string, 1)
	learner := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/raft" {
			select {
			case announced <- r.Header.Get("X-PeerURLs"):
			default:
			}
		}
		http.NotFound(w, r)
	}))
	defer learner.Close()
	conn := harness.Need(harness.Dial(again.Addr))(t)
	defer conn.Close()
	ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
	defer cancel()
	harness.Need(pb.NewClusterClient(conn).MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: []string{learner.URL}, IsLearner: true}))(t)
	select {
	case got := <-announced:
		if got != first.PeerURL {
			t.Errorf("it announces %s, and is listed at %s", got, first.PeerURL)
		}
	case <-time.After(harness.Patience):
		t.Error("the learner got no Raft message")
	}
}
