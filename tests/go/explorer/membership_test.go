package explorer

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"time"

	h "rusd/tests/harness"
)

// silence is the shortest --auto-membership-timeout that the default election timeout allows.
const silence = 2 * time.Second

var membershipFlags = []string{"--auto-membership", "--auto-membership-token=the-explorers-token", "--auto-membership-timeout=" + silence.String()}

// isManaged says that automatic membership is on throughout a run. An etcd member turns it off.
func isManaged(c config) bool { return c.has("membership") && !c.has("etcd") }

func areTheVoters(members []*member) error {
	var all []*h.Member
	for _, m := range members {
		all = append(all, m.Member)
	}
	return h.AreTheVoters(all...)
}

// shrink removes the last members. They keep running, and the recovery admits them again.
func (w *world) shrink(t turn) {
	size, wasCalm, timeout := h.Must(strconv.Atoi(t.variant)), w.isCalm(), 2*silence
	if wasCalm {
		timeout = patience
	}
	// Damage that has not been read yet would be in the only copy, or in one that the quorum needs.
	if slices.ContainsFunc(w.members, func(m *member) bool { return m.mayExit }) {
		return
	}
	r := w.operate(t, w.rusdctl("resize", t.variant, "--timeout="+timeout.String()))
	for _, m := range w.members[size:] {
		w.hinder(m, func() {})
	}
	// If there is no leader by then, the recovery follows the advice of the removed members.
	w.until(func() { w.admitAll(nil) })
	if list, err := w.members[0].List(); r.ok() && err == nil && len(list.Members) != size {
		w.report(2, "resize leaves other members", "%v; %s", list.Members, r)
	} else if !r.ok() && wasCalm && w.doctor().about(isBlocker) == "" {
		w.report(6, "a healthy cluster cannot be resized", "%s", r)
	}
}

// admitAll does not wait, because the recovery may have more to do before the members can join.
func (w *world) admitAll(*member) {
	w.run(w.rusdctl("resize", fmt.Sprint(len(w.members)), "--wait=none", "--timeout=5s"))
}

// checkVoters requires that a recovery ends with every member as a voter. It first cancels a resize that a fault has delayed.
func (w *world) checkVoters() {
	if !isManaged(w.config) || w.doing != "heal" {
		return
	}
	r := w.run(w.rusdctl("resize", fmt.Sprint(len(w.members)), "--timeout="+patience.String()))
	if err := eventually(notice, func() error { return areTheVoters(w.members) }); err != nil || !r.ok() {
		w.abort(6, "the membership does not converge", "%v; %s", err, r)
	}
}

// reinstall stops all members, and starts them on their volumes in any order.
func (w *world) reinstall(t turn) {
	w.until(func() {})
	for _, m := range w.members {
		m.stop()
	}
	for _, i := range t.Perm(len(w.members)) {
		w.launch(w.members[i])
		time.Sleep(time.Duration(t.IntN(1500)) * time.Millisecond)
	}
}

// returnVolume lets an empty member replace one, and then gives it the volume of the one that it has replaced.
func (w *world) returnVolume(t turn) {
	m := t.m
	if !w.isCalm() || !w.mayDamage(m) {
		return
	}
	m.kill()
	stale := w.scratch("stale")
	defer os.RemoveAll(stale)
	copyTree(m.dataDir, stale)
	m.wipe()
	w.recover()
	m.kill()
	m.wipe()
	copyTree(stale, m.dataDir)
	m.mayExit, m.isDamaged = true, true
	w.until(func() {})
	w.start(m)
}

// loseQuorum wipes all members but one. They must wait until the operator forces a new cluster.
func (w *world) loseQuorum(t turn) {
	if !w.isCalm() || !w.mayDamage(t.m) {
		return
	}
	// The model must know the last revision before the one that the forced member raises it to.
	w.stopTraffic()
	h.Check(w.t, eventually(patience, func() error { return w.followAt(t.m) }))
	lost := slices.DeleteFunc(slices.Clone(w.members), func(m *member) bool { return m == t.m })
	for _, m := range lost {
		m.kill()
		m.wipe()
	}
	for _, m := range lost {
		w.launch(m)
	}
	time.Sleep(3 * silence)
	for _, m := range w.members {
		if revision, err := revisionAt(w.within(time.Second), m.Conn); err == nil {
			w.abort(1, "a cluster serves without a quorum's disks", "%s is at revision %d", m.Name, revision)
		}
	}
	t.m.stop()
	t.m.odd = []string{"--force-new-cluster=true"}
	w.start(t.m)
	t.m.odd = nil
	var raised int64
	h.Check(w.t, eventually(patience, func() (err error) {
		raised, err = revisionAt(w.within(attempt), t.m.Conn)
		return err
	}))
	if raised <= w.model.reached {
		w.abort(2, "a forced recovery reuses revisions", "it serves revision %d after %d", raised, w.model.reached)
	}
	w.model.skip(raised)
	t.m.stop()
	w.start(t.m)
	w.admitAll(nil)
	w.recover()
}
