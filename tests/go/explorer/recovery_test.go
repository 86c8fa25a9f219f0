package explorer

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	h "rusd/tests/harness"
)

// healing ends all faults, and checks rule 6.
var healing = action{"heal", 1, "", nil, func(w *world, _ turn) { w.recover() }}

// remedy is what an operator does on reading a message. The member is the one that has logged it, or nil for doctor's.
type remedy struct {
	name    string
	message *regexp.Regexp
	fits    func(*world, *member) bool
	apply   func(*world, *member)
}

// remedies is the table of the advice that the explorer can follow. The first that fits is applied.
var remedies = []remedy{
	{
		"enlarge the disk", regexp.MustCompile(`(?i)free (some |disk )?space|enlarge`),
		func(w *world, m *member) bool { return m != nil && m.size < largeDisk },
		func(w *world, m *member) { m.enlarge() },
	},
	{
		"resize", regexp.MustCompile(`rusdctl resize`),
		func(w *world, m *member) bool { return m != nil && m.Running() },
		(*world).admitAll,
	},
	{
		"add the member by hand", regexp.MustCompile("add this one with `etcdctl member add`"),
		func(w *world, m *member) bool { return m != nil && w.config.has("etcd") && isWaiting(m) },
		(*world).replace,
	},
	{
		"replace the member", regexp.MustCompile(`add it (again|as a new)`),
		func(w *world, m *member) bool { return hasExited(m) && len(w.members) > 1 },
		(*world).replace,
	},
	{
		"put its own files back", regexp.MustCompile(`own files back|write the expected format`),
		func(w *world, m *member) bool { return hasExited(m) && m.intact != "" },
		(*world).putBack,
	},
	{
		"put a backup in its place", regexp.MustCompile(`(?i)\brestore\b|a backup`),
		func(w *world, m *member) bool { return hasExited(m) && m.intact != "" && len(w.members) == 1 },
		(*world).putBack,
	},
	{
		"make room and disarm", regexp.MustCompile(`alarm\s+disarm`),
		func(w *world, m *member) bool { return m == nil },
		(*world).makeRoom,
	},
	{
		// A member whose index is within its budget must recover without an operator.
		"delete keys and compact", regexp.MustCompile(`rejects writes for lack of memory.*Delete keys and compact`),
		func(w *world, m *member) bool { return m == nil && w.config["index-percent"] == "115" },
		(*world).halveIndex,
	},
	{
		// sled's memory is unbounded. The other engines must recover within their limit.
		"raise the memory limit", regexp.MustCompile(`rejecting writes.*raise the memory limit`),
		func(w *world, m *member) bool { return m != nil && m.hasEngine("sled") && !m.hasOutgrownMemory },
		func(w *world, m *member) {
			m.hasOutgrownMemory = true
			w.restart(m)
		},
	},
}

func hasExited(m *member) bool { return m != nil && !m.Running() }

// isWaiting says whether a member's last complaint is that it has no cluster, and it still does not serve.
func isWaiting(m *member) bool {
	if !strings.Contains(m.lastWords(), "waiting for the cluster") {
		return false
	}
	_, err := m.Status()
	return err != nil
}

func (w *world) applyRemedy(m *member, message string) bool {
	for _, r := range remedies {
		if r.message.MatchString(message) && r.fits(w, m) {
			w.logf("remedy: %s", r.name)
			r.apply(w, m)
			w.remedied = true
			return true
		}
	}
	return false
}

func (w *world) recover() {
	w.recoverMembers()
	w.recoverBackup()
}

// recoverMembers acts as a supervisor and an operator, until every member takes writes and has the model's data.
func (w *world) recoverMembers() {
	w.cure()
	starts := map[*member]int{}
	w.remedied = false
	look := func() error {
		for _, m := range w.members {
			w.revive(m, starts)
		}
		if w.hasPrefixQuota {
			w.run(w.rusdctl("quota delete", appPrefix))
		}
		// A loss must be seen before new writes take the lost revisions.
		if err := w.follow(); err != nil {
			return err
		}
		if err := w.probe(); err != nil {
			advice := w.doctor().about(concernsWrites)
			if !w.applyRemedy(nil, advice) {
				for _, m := range w.serving() {
					w.applyRemedy(m, strings.Join(last(m.warnings(m.logStart), 10), " "))
				}
			}
			return fmt.Errorf("%w; doctor: %s", err, advice)
		}
		return w.compareMembers()
	}
	err := eventually(patience, look)
	// A diagnosis may use up the time that its remedy needs, and one remedy may reveal the need for the next.
	for round := 0; err != nil && w.remedied && round < 3; round++ {
		w.remedied = false
		err = eventually(patience, look)
	}
	if err != nil {
		w.abort(6, "the cluster does not recover", "%v", err)
	}
	w.stopTraffic()
	w.hasPrefixQuota, w.squeezed = false, false
	for _, m := range w.members {
		// Damage that a member has not read yet can still end it.
		m.mayExit = m.isDamaged
		m.isDamaged = false
	}
}

// revive starts a member that does not run. After its second exit, it follows the member's advice.
func (w *world) revive(m *member, starts map[*member]int) {
	if m.Running() {
		return
	}
	if starts[m]++; starts[m] > 8 {
		w.abort(6, "a remedy does not work", "%s: %s", m.Name, m.lastWords())
	}
	othersRun := len(w.serving()) == len(w.members)-1
	if starts[m] > 2 && !w.applyRemedy(m, m.lastWords()) && (othersRun || starts[m] > 4) {
		w.abort(6, "a member does not start and names no remedy", "%s: %s", m.Name, m.lastWords())
	}
	if !m.Running() {
		w.start(m)
	}
}

func (w *world) compareMembers() error {
	if err := w.follow(); err != nil {
		return err
	}
	for _, m := range w.members {
		if err := w.matches(m.Conn, w.model.reached); errors.As(err, new(mismatch)) {
			w.abort(1, "a member serves wrong data", "%s: %v", m.Name, err)
		} else if err != nil {
			return fmt.Errorf("%s: %w", m.Name, err)
		}
	}
	return nil
}

func (w *world) recoverBackup() {
	if !w.hasBackup() || w.archive.isBroken {
		return
	}
	goal := w.model.reached
	err := eventually(patience, func() error {
		revision, err := w.restorable()
		if err == nil && revision < goal {
			err = fmt.Errorf("the newest point has revision %d of %d", revision, goal)
		}
		if err != nil && w.config.has("etcd") && !w.remembersArchive() {
			w.mendClaim("timeline.json")
		}
		for name := range w.archive.spoilt {
			if filepath.Base(name) == "timeline.json" {
				w.mendClaim(name)
			}
		}
		return err
	})
	if err != nil {
		w.archive.isBroken = true
		w.report(6, "the backup does not recover", "%v; doctor: %s", err, w.doctor().about(concernsBackup))
		return
	}
	w.archive.promised = goal
}

// remembersArchive says whether a member has the evidence that the data continues the archive. etcd does not keep it.
func (w *world) remembersArchive() bool {
	return slices.ContainsFunc(w.members, func(m *member) bool { return !m.isEtcd && !m.hasForgotten })
}

// mendClaim follows doctor's advice on a spoilt or unproven claim. It names the archive's owner, so no member replaces it unasked.
func (w *world) mendClaim(name string) {
	switch advice := w.doctor().about(concernsBackup); {
	case strings.Contains(advice, "--take-over"):
		w.logf("remedy: take the archive over")
		w.run(w.rusdctl("backup now", "--take-over"))
	case strings.Contains(advice, "rusdutl backup verify"):
		r := w.run(w.backupTool("verify", w.archive.direct))
		if regexp.MustCompile(regexp.QuoteMeta(name) + ".*Move it out of the archive").MatchString(r.stdout + r.stderr) {
			w.logf("remedy: move %s out of the archive", name)
			os.Remove(filepath.Join(w.archive.dir, name))
		}
	}
}

func (m *member) enlarge() {
	if m.size < largeDisk {
		m.size = largeDisk
		m.volume.Resize(m.size)
	}
}

// replace removes a member, and adds it again with an empty disk.
func (w *world) replace(m *member) {
	m.kill()
	others := slices.DeleteFunc(slices.Clone(w.members), func(other *member) bool { return other == m })
	starts := map[*member]int{}
	err := eventually(patience, func() error {
		for _, other := range others {
			if !other.Running() && starts[other] < 3 {
				starts[other]++
				w.start(other)
			}
		}
		ctx, cluster := w.within(attempt), pb.NewClusterClient(others[0].Conn)
		list, err := cluster.MemberList(ctx, &pb.MemberListRequest{Linearizable: true})
		if err != nil {
			return err
		}
		switch i := slices.IndexFunc(list.Members, func(listed *pb.Member) bool { return listed.PeerURLs[0] == m.PeerURL }); {
		case i < 0:
			_, err = cluster.MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: []string{m.PeerURL}})
		case list.Members[i].Name != "":
			_, err = cluster.MemberRemove(ctx, &pb.MemberRemoveRequest{ID: list.Members[i].ID})
		default:
			// The new member may ask either of them who the members are.
			_, err = revisionAt(ctx, others[1].Conn)
			return err
		}
		return errors.Join(err, errors.New("the change is not complete"))
	})
	if err != nil {
		w.abort(6, "a member cannot be replaced", "%s: %v", m.Name, err)
	}
	m.wipe()
	m.isDamaged, m.intact = false, ""
	w.start(m)
}

// putBack loses what the member has accepted since the copy was made.
func (w *world) putBack(m *member) {
	m.wipe()
	m.enlarge()
	copyTree(m.intact, m.dataDir)
	w.mayLose.Store(len(w.members) == 1)
	m.keepsRevision = len(w.members) == 1
}

// makeRoom follows the runbook for NOSPACE.
func (w *world) makeRoom(*member) {
	if strings.Contains(w.doctor().about(concernsWrites), "`membership/replaced`") {
		for _, m := range w.members {
			h.Check(w.t, os.RemoveAll(filepath.Join(m.dataDir, "membership/replaced")))
		}
	}
	t := turn{m: w.leader()}
	w.deleteAll(t)
	w.compact(t)
	for _, m := range w.members {
		m = w.via(m)
		err := w.defragmentAt(m)
		if err != nil && strings.Contains(err.Error(), "free space on this file system") && m.size < largeDisk {
			w.logf("remedy: enlarge the disk of %s, because %v", m.Name, err)
			m.enlarge()
		}
	}
	disarm := w.client(h.EtcdctlBin(), w.members, "alarm disarm")
	disarm.limit = attempt
	w.run(disarm)
}
