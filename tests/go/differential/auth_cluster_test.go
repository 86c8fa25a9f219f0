package differential

import (
	"fmt"
	"net/http"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"rusd/tests/harness"
)

func sideOf(m *harness.Member) *harness.Side {
	return &harness.Side{Label: m.Name, Server: m.Server, Conn: m.Conn}
}

// authCluster is led by its first member.
func authCluster(t *testing.T, kinds ...harness.Options) *harness.Cluster {
	c, err := harness.StartCluster(kinds, "--bcrypt-cost=4", "--strict-reconfig-check=false", "--heartbeat-interval=100", "--election-timeout=2000")
	harness.Check(t, err)
	t.Cleanup(c.Close)
	harness.Check(t, c.Lead(c.Members[0]))
	// A new etcd leader drops membership changes until it has applied the entries of earlier terms.
	harness.Check(t, c.Members[0].WaitReady(harness.Patience))
	return c
}

// TestAuthInClusters has what one member proposes count at the other, of
// whichever kind.
func TestAuthInClusters_A04_A17_C06_L09(t *testing.T) {
	t.Parallel()
	etcd, rusd := harness.Options{Bin: harness.EtcdBin()}, harness.Options{Bin: harness.SubjectBin()}
	for title, kinds := range map[string][]harness.Options{"rusd": {rusd, rusd}, "etcd leads": {etcd, rusd}, "etcd follows": {rusd, etcd}} {
		t.Run(title, func(t *testing.T) {
			t.Parallel()
			c := authCluster(t, kinds...)
			leader, follower := user{T: t, side: sideOf(c.Members[0])}, user{T: t, side: sideOf(c.Members[1])}
			learner := harness.Must(c.Reserve(rusd))
			leader.must(fmt.Sprintf("MemberAdd peerURLs:%q isLearner:true", learner.PeerURL))
			harness.Check(t, c.Join(learner, c.Members[0]))
			follower.enableAuth(exact)
			root := leader.logIn("root")
			root.must("grant 1 600", "put z 1 lease:1", "grant 2 3", "put y 1 lease:2")
			for _, ann := range []user{leader.logIn("ann").at(follower.side), follower.logIn("ann").at(leader.side)} {
				ann.must("get a", "put a 1")
				for _, step := range []string{"put z 2", "put a 2 lease:1", "revoke 1", "alive 1", "ttl 1 keys:true", `RoleAdd name:"s"`} {
					ann.expect(step, "permission denied")
				}
				ann.expect("AuthStatus", "authRevision:7")
				ann.expect("http GET /health", `"health":"true"`)
			}
			refused := harness.Must(http.Post(fmt.Sprint(c.Members[0].PeerURL, "/members/promote/", learner.ID), "", nil))
			refused.Body.Close()
			root.expect("MemberList linearizable:true", "isLearner:true")
			root.at(follower.side).await(fmt.Sprint("~MemberPromote ID:", learner.ID), "OK")
			for _, m := range c.Members {
				// Four puts, and the expiry of lease 2.
				root.at(sideOf(m)).await("get y", "revision:6")
			}
		})
	}
}

// TestAuthComesWithASnapshot replaces the state of a running member that has
// missed a revocation.
func TestAuthComesWithASnapshot_A04_A07(t *testing.T) {
	if harness.SelfCheck() {
		t.Skip("etcd keeps its tokens over a snapshot")
	}
	t.Parallel()
	rusd := harness.Options{Bin: harness.SubjectBin(), Flags: []string{"--snapshot-catchup-entries=1", "--engine-persist-interval=100ms"}}
	c := authCluster(t, rusd, rusd, rusd)
	leader, late := user{T: t, side: sideOf(c.Members[0])}, c.Members[2]
	leader.enableAuth(exact)
	root, ann := leader.logIn("root"), leader.logIn("ann").at(sideOf(late))
	ann.must("get a")
	late.Kill()
	root.must(`UserChangePassword name:"ann" password:"ann-secret"`, `UserRevokeRole name:"ann" role:"r"`)
	number := func(name, text string) int {
		return harness.Must(strconv.Atoi(regexp.MustCompile(name + `[: ](\d+)`).FindStringSubmatch(text)[1]))
	}
	// A follower keeps no log for others.
	missed, next := number("raftIndex", root.ask("Status")), root.at(sideOf(c.Members[1]))
	harness.Check(t, harness.Until(harness.Patience, func() error {
		root.must("put z 1")
		if begins := number("rusd_raft_log_begins_after_index", next.ask("http GET /metrics")); begins <= missed {
			return fmt.Errorf("the log begins after %d", begins)
		}
		return nil
	}))
	root.must(fmt.Sprint("MoveLeader targetID:", c.Members[1].ID))
	harness.Check(t, late.Respawn())
	ann.await("get a", "invalid auth token")
	ann.logIn("ann").expect("get a", "permission denied")
	if !strings.Contains(string(harness.Must(os.ReadFile(late.LogPath()))), "receiving a snapshot") {
		t.Error("the member has caught up without a snapshot")
	}
}
