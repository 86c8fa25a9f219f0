package mixed

import (
	"fmt"
	"math"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	h "rusd/tests/harness"
	"rusd/tests/namespace"
)

// adoptable are the oldest patches that kubeadm installs or rusd supports, and the newest ones.
var adoptable = []kind{etcd3521, etcd35, etcd365, etcd36, etcd370, etcd37}

// move is how the members of a cluster are exchanged in place.
type move struct{ secure, killed, withLearner bool }

// moves have each pair of choices once.
var moves = map[string]move{
	"stopped":                {},
	"killed_secure":          {secure: true, killed: true},
	"killed_learner":         {killed: true, withLearner: true},
	"stopped_secure_learner": {secure: true, withLearner: true},
}

// inPlace runs a test with one version of etcd, in namespaces of its own.
func inPlace(t *testing.T, name string, etcd kind, test func(*testing.T)) {
	t.Run(name, func(t *testing.T) {
		server, _ := etcd.programs()
		if _, err := os.Stat(server); err != nil {
			t.Skipf("`scripts/tools.sh etcd-patches` builds %s", etcd)
		}
		namespace.Run(t, syscall.CLONE_NEWNET, test)
	})
}

// TestInPlace adopts each member, reverts each, and adopts each again, under traffic.
func TestInPlace(t *testing.T) {
	t.Parallel()
	for _, etcd := range adoptable {
		for name, how := range moves {
			if !testing.Short() || etcd == etcd365 && name == "killed_secure" {
				inPlace(t, string(etcd)+"_"+name, etcd, func(t *testing.T) { newMover(t, etcd, how).play() })
			}
		}
	}
}

// mover is a world whose members begin as etcd and can change their kind.
type mover struct {
	*world
	move
	images map[*h.Member]image
	// learners counts the learners that were added and removed again.
	learners int
}

func newMover(t *testing.T, etcd kind, how move) *mover {
	v := &mover{world: newWorld(t, etcd, how.secure), move: how, images: map[*h.Member]image{}}
	for range 3 {
		v.reserveImage()
	}
	return v
}

func (v *mover) reserveImage() *h.Member {
	i := newImage(v.t, v.etcd)
	m := v.reserveWith(v.etcd, h.Options{Bin: string(i)})
	v.images[m] = i
	return m
}

func (v *mover) play() {
	v.start(100 * time.Millisecond)
	v.traffic.advance(20)
	var learner *h.Member
	if v.withLearner {
		learner = v.reserveImage()
		h.Check(v.t, v.AddLearner(learner, v.present[0]))
		v.traffic.use(learner)
	}
	for _, to := range []kind{rusd, v.etcd, rusd} {
		for i, m := range v.present {
			// The second member leads when it is stopped. The first gets a snapshot from peers that knew it as rusd.
			if i == 1 {
				h.Check(v.t, v.Lead(m))
			}
			v.exchange(m, to, i == 0 && to != rusd && learner == nil)
			v.traffic.advance(20)
		}
	}
	if learner != nil {
		h.Check(v.t, v.Promote(learner, h.Need(v.Leader())(v.t)))
	}
	v.finish()
}

// exchange stops a member and starts the other kind on its directory.
func (v *mover) exchange(m *h.Member, to kind, isLeftBehind bool) {
	v.t.Logf("%s becomes %s", m.Name, to)
	before, snapshots := statusOf(v.t, m), v.snapshotsApplied(m)
	v.setKind(m, "")
	if v.killed {
		v.kill(m)
	} else {
		h.Check(v.t, m.Terminate(h.Patience))
	}
	if to != rusd {
		revert(v.t, m, to)
	}
	if isLeftBehind {
		v.leaveBehind(m)
	}
	if err := v.restartAs(m, to); err != nil {
		v.completeWAL(m, err)
		h.Check(v.t, v.restartAs(m, to))
	}
	v.setKind(m, to)
	// The leader knows how far the log goes, and a learner may not be asked for more than its status.
	h.Check(v.t, m.CatchUp(h.Need(v.Leader())(v.t)))

	after := statusOf(v.t, m)
	identity := func(s *pb.StatusResponse) string {
		return fmt.Sprintf("member %x of %x, learner %v, version %.3s", s.Header.MemberId, s.Header.ClusterId, s.IsLearner, s.Version)
	}
	if identity(after) != identity(before) || after.RaftTerm < before.RaftTerm {
		v.t.Fatalf("%s was %s in term %d, and is %s in term %d", m.Name, identity(before), before.RaftTerm, identity(after), after.RaftTerm)
	}
	if _, version := v.get(m.PeerURL + "/version"); !strings.Contains(version, `"etcdcluster":"`+v.etcd.minor()) {
		v.t.Fatalf("the cluster version has changed: %s", version)
	}
	if isLeftBehind {
		v.await("a snapshot", func() bool { return v.snapshotsApplied(m) > snapshots })
	}
}

func (v *mover) restartAs(m *h.Member, k kind) error {
	v.images[m].set(v.t, k, append(v.rusdFlags(), shortLog)...)
	return m.Restart()
}

var (
	missingEntry = regexp.MustCompile(`write-ahead log lacks entry (\d+),`)
	// This matches at etcd's last start.
	lastWALEntry = regexp.MustCompile(`(?s).*newRaft [^"]* lastindex: (\d+),`)
)

// completeWAL applies the remedy for one refusal of adoption: it starts etcd, and stops it cleanly. A follower of etcd
// 3.6 or 3.7 applies entries while it writes them, so a kill can leave its backend ahead of its WAL. The test fails
// unless etcd confirms that state.
func (v *mover) completeWAL(m *h.Member, refusal error) {
	missing := missingEntry.FindStringSubmatch(m.LogTail(1))
	if !v.killed || missing == nil {
		v.t.Fatal(refusal)
	}
	h.Check(v.t, v.restartAs(m, v.etcd))
	last := lastWALEntry.FindStringSubmatch(m.LogTail(math.MaxInt))
	if last == nil || h.Must(strconv.Atoi(last[1])) >= h.Must(strconv.Atoi(missing[1])) {
		v.t.Fatalf("etcd does not confirm this refusal: %v", refusal)
	}
	v.t.Logf("%s had applied entry %s, and its WAL ended at %s", m.Name, missing[1], last[1])
	h.Check(v.t, m.CatchUp(h.Need(v.Leader())(v.t)))
	h.Check(v.t, m.Terminate(h.Patience))
}

func (v *mover) await(what string, holds func() bool) {
	v.t.Helper()
	h.Check(v.t, h.Until(h.Patience, func() error {
		if !holds() {
			return fmt.Errorf("still waiting for %s", what)
		}
		return nil
	}))
}

func (v *mover) setKind(m *h.Member, k kind) {
	v.kinds[m] = k
	if tr := v.traffic; tr != nil {
		tr.locked(func() {
			i := slices.IndexFunc(tr.targets, func(at *target) bool { return at.name == m.Name })
			tr.targets[i].isRusd.Store(k == rusd)
		})
	}
}
