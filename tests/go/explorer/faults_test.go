package explorer

import (
	"fmt"
	"os"
	"slices"
	"syscall"
	"time"

	h "rusd/tests/harness"
	"rusd/tests/namespace"
)

// faults is the table of what goes wrong. A fault passes its cure to until, and lasts until the step "heal".
var faults = []action{
	{"kill", 2, "one all restart term", nil, (*world).killMembers},
	{"pause", 1, "", nil, (*world).pause},
	{"partition", 3, "one link all", with("members"), (*world).partition},
	{"clock", 3, "ahead behind all-ahead all-behind", nil, (*world).stepClock},
	{"disk", 3, "full nearly-full slow hung failing read-only", nil, (*world).spoilDisk},
	{"damage", 6, "flip truncate delete stale foreign", nil, (*world).damageData},
	{"damage-archive", 2, "flip truncate delete stale foreign", with("backup"), (*world).damageArchive},
	{"store", 4, "slow throttles denies denies-writes loses-objects web-page", func(c config) bool { return c["backup"] == "s3" }, (*world).spoilStore},
	{"archive-full", 1, "", func(c config) bool { return c["backup"] == "directory" }, (*world).fillArchive},
	{"setting", 2, "no-backup no-encryption interval quota wal-dir", nil, (*world).misconfigure},
	{"prefix-quota", 0.5, "", func(c config) bool { return !c.has("etcd") }, (*world).limitPrefix},
	{"reinstall", 2, "", with("membership"), (*world).reinstall},
	{"replaced-volume", 3, "", isManaged, (*world).returnVolume},
	{"lose-quorum", 3, "", isManaged, (*world).loseQuorum},
	{"lose-disk", 1, "", with("members"), (*world).loseDisk},
	{"clone", 2, "running stopped old", func(c config) bool { return c.has("backup") && !c.has("etcd") }, (*world).cloneVolumes},
	{"lose-all", 2, "restore restart", func(c config) bool { return c.has("backup") && !c.has("etcd") }, (*world).loseAll},
}

// hinder notes that a member cannot serve until its cure.
func (w *world) hinder(m *member, cure func()) {
	m.hindered++
	w.until(func() {
		m.hindered--
		cure()
	})
}

// killMembers leaves it to the recovery to start them again.
func (w *world) killMembers(t turn) {
	switch w.until(func() {}); t.variant {
	case "all":
		for _, m := range w.members {
			m.kill()
		}
	case "term":
		t.m.stop()
	case "restart":
		w.restart(t.m)
	default:
		t.m.kill()
	}
}

func (w *world) restart(m *member) {
	m.kill()
	w.start(m)
}

func (w *world) pause(t turn) {
	t.m.signal(syscall.SIGSTOP)
	w.hinder(t.m, func() { t.m.signal(syscall.SIGCONT) })
}

func (w *world) partition(t turn) {
	if t.variant == "link" {
		route := fmt.Sprintf("blackhole 10.0.1.%d metric %d", t.m.host%3+1, w.index+1)
		namespace.IP(w.t, "-n %s route add %s", t.m.Name, route)
		w.hinder(t.m, func() { namespace.IP(w.t, "-n %s route delete %s", t.m.Name, route) })
		return
	}
	for _, m := range w.members {
		if m == t.m || t.variant == "all" {
			w.network.Unplug(m.Member)
			w.hinder(m, func() { w.network.Plug(m.Member) })
		}
	}
}

func (w *world) stepClock(t turn) {
	offset, members := pick(t, time.Minute, time.Hour, 24*time.Hour, 400*24*time.Hour), w.members
	if t.variant == "behind" || t.variant == "all-behind" {
		offset = -offset
	}
	if t.variant == "ahead" || t.variant == "behind" {
		members = []*member{t.m}
	}
	w.logf("by %v", offset)
	for _, m := range members {
		m.setClock(offset)
		w.until(func() { m.setClock(0) })
	}
	// Another clock may win the vote, and the manual allows it 3 s.
	w.clockError = 3 * time.Second
	w.skewed++
	w.until(func() { w.skewed-- })
}

func (w *world) spoilDisk(t turn) {
	m := w.rusdNear(t.m)
	if m == nil || m.hindered > 0 {
		return
	}
	switch t.variant {
	case "full", "nearly-full":
		m.mayExit, w.squeezed = true, true
		if m.volume.Fill(); t.variant == "nearly-full" {
			m.volume.Resize(m.volume.Used() + 8<<20)
		}
		w.until(func() { m.volume.Resize(m.size) })
	case "slow":
		// Each write to the log waits for a lock that is mostly taken.
		g := newGroup()
		g.every(2*time.Millisecond, func() {
			defer m.stallDisk().Close()
			time.Sleep(40 * time.Millisecond)
		})
		w.until(g.stop)
	case "hung":
		lock := m.stallDisk()
		w.hinder(m, func() { lock.Close() })
	case "failing":
		m.mayExit = true
		h.Check(w.t, os.WriteFile(m.control("fail"), nil, 0o600))
		w.hinder(m, func() { os.Remove(m.control("fail")) })
	case "read-only":
		// The kernel remounts no file system that has files open for writing.
		m.kill()
		m.volume.Writable(false)
		w.hinder(m, func() { m.volume.Writable(true) })
		w.check(t, m)
		m.mayExit = true
		w.start(m)
	}
}

// stallDisk makes writes to the log wait until the file is closed.
func (m *member) stallDisk() *os.File {
	lock := h.Must(os.Open(m.control("stall")))
	for syscall.Flock(int(lock.Fd()), syscall.LOCK_EX) == syscall.EINTR {
	}
	return lock
}

func (w *world) spoilStore(t turn) {
	w.archive.store.fault.Store(t.variant)
	w.until(func() { w.archive.store.fault.Store("") })
}

func (w *world) fillArchive(turn) {
	w.archive.volume.Fill()
	w.until(func() { w.archive.volume.Resize(largeDisk) })
}

// misconfigure restarts a member with a setting that the others lack, and makes it the leader.
func (w *world) misconfigure(t turn) {
	m := w.rusdNear(t.m)
	if m == nil || m.hindered > 0 || m.odd != nil {
		return
	}
	switch t.variant {
	case "no-backup":
		m.odd = []string{"--backup-", "--restore-if-empty"}
	case "no-encryption":
		m.odd = []string{"--backup-recipient"}
	case "interval":
		m.odd = []string{"--backup-interval=5s"}
	case "quota":
		m.odd, w.squeezed = []string{"--quota-backend-bytes=1048576"}, true
	case "wal-dir":
		if !w.mayDamage(m) {
			return
		}
		wal := w.scratch("wal")
		copyTree(w.otherCluster()+"/data/member/wal", wal)
		m.stop()
		w.keepIntact(m)
		m.odd, m.mayExit = []string{"--wal-dir=" + wal}, true
	}
	m.stop()
	w.start(m)
	if t.variant != "wal-dir" && len(w.members) > 1 {
		w.moveLeader(turn{m: m})
	}
	w.until(func() {
		m.odd = nil
		m.kill()
	})
}

// limitPrefix sets a quota that the application has reached.
func (w *world) limitPrefix(t turn) {
	if len(w.serving()) < len(w.members) {
		return
	}
	w.hasPrefixQuota = true
	w.until(func() {})
	if w.operate(t, w.rusdctl("quota set", appPrefix, "--max-keys=1")).ok() && w.follow() == nil && len(w.model.at(w.model.reached, appPrefix)) > 0 {
		if w.send(t.m, &request{Put: w.put(fmt.Sprint(appPrefix, "over/", w.model.unique()), 0)}) == nil {
			w.report(2, "a quota that was set does not hold", "a key was added beyond --max-keys=1")
		}
	}
}

// loseDisk restarts one of three members on an empty disk.
func (w *world) loseDisk(t turn) {
	if m := w.rusdNear(t.m); m != nil && w.mayDamage(m) {
		m.kill()
		m.wipe()
		m.mayExit, m.isDamaged = true, true
		w.until(func() {})
		w.start(m)
	}
}

// mayDamage says whether the other members have all that this one has acknowledged. Raft relies on its disk for the rest.
func (w *world) mayDamage(m *member) bool {
	if len(w.serving()) < len(w.members) || slices.ContainsFunc(w.members, func(m *member) bool { return m.mayExit || m.odd != nil }) {
		return false
	}
	w.stopTraffic()
	for _, other := range w.members {
		if _, err := revisionAt(w.within(w.timeout()), other.Conn); err != nil {
			return false
		}
	}
	return w.follow() == nil
}
