package explorer

import (
	"regexp"
	"time"

	h "rusd/tests/harness"
)

var lastGoodPoint = regexp.MustCompile(`last restorable state before it is revision (\d+)`)

// loseAll destroys every disk, and brings the cluster back from its backup. In the variant "restart", the members first
// start with their usual flags, as under a supervisor. Faults of the store last through that start.
func (w *world) loseAll(t turn) {
	if !w.mayDamage(t.m) || w.archive.isBroken || w.skewed > 0 {
		return
	}
	w.checkHistory()
	served := w.model.reached
	for _, m := range w.members {
		m.kill()
		m.wipe()
	}
	if t.variant == "restart" && w.restartEmpty(served) {
		return
	}
	w.cure()
	for _, m := range w.members {
		m.kill()
		m.wipe()
		restore := func(flags ...string) result {
			p := w.backupTool("restore", w.archive.url, append(append(flags, keepHistory), w.identityFlags(m)...)...)
			p.writes, p.isFresh = m.dataDir, true
			return w.operate(t, p)
		}
		r := restore()
		// The point before a lost object must still have all that was promised.
		if point := lastGoodPoint.FindStringSubmatch(r.stderr); !r.ok() && point != nil && w.archive.mayHaveHole() {
			w.logf("remedy: restore the last good point")
			r = restore("--to-revision=" + point[1])
		}
		if !r.ok() && w.archive.promised > 0 {
			w.abort(3, "a backup that was restorable is gone", "revision %d was restorable; %s", w.archive.promised, r)
		} else if !r.ok() {
			w.conclude("the disks and the archive are both destroyed")
		}
	}
	for _, m := range w.members {
		w.launch(m)
	}
	var revision int64
	if err := eventually(patience, func() (err error) {
		revision, err = revisionAt(w.within(5*time.Second), w.members[0].Conn)
		return err
	}); err != nil {
		w.abort(2, "a restored cluster does not serve", "%v: %s", err, w.members[0].lastWords())
	}
	w.continueFrom(revision, revision)
}

// restartEmpty returns true if the member has restored itself.
func (w *world) restartEmpty(served int64) bool {
	m := w.members[0]
	for _, m := range w.members {
		m.mayExit, m.hasJoined = true, false
		w.launch(m)
		m.hasJoined = len(w.members) > 1
	}
	var revision int64
	err := h.Until(notice, func() (err error) {
		if revision, err = revisionAt(w.within(time.Second), m.Conn); !m.Running() {
			return nil
		}
		return err
	})
	if err != nil || !m.Running() {
		w.logf("%s does not serve: %s", m.Name, m.lastWords())
		return false
	}
	if !w.config.has("restore-if-empty") {
		// The empty cluster gets the time to claim the archive: 125 intervals.
		w.cure()
		time.Sleep(14 * time.Second)
		return false
	}
	if revision <= served && w.archive.promised == 0 {
		w.conclude("the disk and the archive are both destroyed")
	} else if revision <= served {
		w.abort(2, "an unattended restore reuses revisions", "it serves revision %d after %d", revision, served)
	}
	// The bump hides the restored revision. It is the last one with these keys.
	got, err := w.readAll(m.Conn, revision)
	h.Check(w.t, err)
	restored := served
	for i := len(w.model.events) - 1; i >= 0 && got.compare(w.model.at(restored, "")) != nil; i-- {
		restored = min(restored, w.model.events[i].Kv.ModRevision-1)
	}
	w.continueFrom(restored, revision)
	return true
}

// continueFrom checks a restored cluster, and makes its history that of the model.
func (w *world) continueFrom(restored, revision int64) {
	to, before := w.newest(), len(w.found)
	var wrong error
	h.Check(w.t, eventually(patience, func() error {
		got, err := w.readAll(w.members[0].Conn, revision)
		wrong = got.compare(w.model.at(restored, ""))
		return err
	}))
	// A write that was never acknowledged may have followed the last one that the model knows.
	if restored > w.model.reached {
		w.conclude("the backup is ahead of the model")
	}
	if w.judge(to, restored, wrong); len(w.found) > before || wrong != nil {
		panic(ended{})
	}
	w.model.rewind(restored, revision)
	w.archive.promised = 0
	w.until(func() {})
}
