package explorer

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	h "rusd/tests/harness"
)

// commands is the table of what operators do. Each checks for rule 2 that an exit status of 0 is true.
var commands = []action{
	{"restore", 4, "newest revision time", with("backup"), (*world).restore},
	{"verify", 1, "", with("backup"), (*world).verify},
	{"undelete", 3, "absent overwrite dry-run", with("backup"), (*world).undelete},
	{"snapshot", 1, "", nil, (*world).snapshot},
	{"offline", 3, "check export defrag migrate", nil, (*world).offline},
	{"defragment", 1, "", nil, (*world).defragment},
	{"move-leader", 1, "", with("members"), (*world).moveLeader},
	{"replace", 0.5, "", with("members"), (*world).replaceHealthy},
	{"resize", 4, "1 2", isManaged, (*world).shrink},
	{"adopt", 4, "", with("etcd"), (*world).adopt},
	{"revert", 8, "", with("etcd"), (*world).revert},
}

func (w *world) snapshot(t turn) {
	m, dir := w.via(t.m), w.scratch("snapshot")
	defer os.RemoveAll(dir)
	file := filepath.Join(dir, "saved", "snapshot.db")
	least, err := revisionAt(w.within(w.timeout()), m.Conn)
	h.Check(w.t, os.Mkdir(filepath.Dir(file), 0o700))
	if err == nil && w.operate(t, w.client(h.EtcdctlBin(), []*member{m}, "snapshot save", file)).ok() {
		w.restoreSnapshot(t, file, filepath.Dir(file), least, true)
	}
}

// restoreSnapshot restores a file or a data directory, which has at least a given revision.
func (w *world) restoreSnapshot(t turn, source, reads string, least int64, isSound bool) {
	dir := w.scratch("restored")
	defer os.RemoveAll(dir)
	p := rusdutl("snapshot restore", source, keepHistory, "--data-dir="+dir+"/data")
	p.reads, p.writes, p.isFresh = reads, dir+"/data", true
	r := w.operate(t, p)
	if !r.ok() {
		if isSound && !r.isInterrupted {
			w.report(6, "sound data cannot be restored", "%s", r)
		}
		return
	}
	// A directory also has entries that are not committed, and that the cluster may discard.
	if revision, err := w.inspect(dir); revision < least || err != nil && (source != reads || revision == least) {
		w.report(2, "snapshot restore gives other data", "revision %d, at least %d expected: %v", revision, least, err)
	}
}

// offline stops a member for a command of rusdutl.
func (w *world) offline(t turn) {
	m := w.rusdNear(t.m)
	if m == nil || m.hindered > 0 {
		return
	}
	wasWanted, least := m.isWanted, int64(0)
	if !m.isDamaged && m.Running() {
		least, _ = revisionAt(w.within(w.timeout()), m.Conn)
	}
	pick(t, m.stop, m.kill)()
	switch t.variant {
	case "check":
		w.check(t, m)
	case "export":
		w.restoreSnapshot(t, m.dataDir, m.dataDir, least, least > 0)
	default:
		p := rusdutl(t.variant, "--data-dir="+m.dataDir)
		engine := pick(t, "store", "redb", "sled")
		if t.variant == "migrate" {
			p.argv = append(p.argv, "--storage-engine="+engine)
		}
		p.writes = m.dataDir
		r := w.operate(t, p)
		if r.ok() && t.variant == "migrate" && !m.hasEngine(engine) {
			w.report(2, "migrate keeps the engine", "there is no %s: %s", engine, r)
		}
	}
	if wasWanted {
		w.start(m)
	}
}

// check runs `rusdutl check` on a stopped member. The next start shows whether it was right.
func (w *world) check(t turn, m *member) {
	p := rusdutl("check", "--data-dir="+m.dataDir)
	if len(m.odd) > 0 && strings.HasPrefix(m.odd[0], "--wal-dir=") {
		p.argv = append(p.argv, m.odd[0])
	}
	p.reads = m.dataDir
	r := w.operate(t, p)
	if m.isVouchedFor = r.ok(); !r.ok() && !r.isInterrupted && !m.mayExit {
		w.report(3, "check fails on a sound directory", "%s: %s", m.Name, r)
	}
}

func (w *world) defragment(t turn) { w.defragmentAt(w.via(t.m)) }

func (w *world) defragmentAt(m *member) error {
	_, err := pb.NewMaintenanceClient(m.Conn).Defragment(w.within(w.timeout()), &pb.DefragmentRequest{})
	return err
}

func (w *world) moveLeader(t turn) {
	if status, err := w.via(t.m).Status(); err == nil {
		pb.NewMaintenanceClient(w.leader().Conn).MoveLeader(w.within(2*time.Second), &pb.MoveLeaderRequest{TargetID: status.Header.MemberId})
	}
}

func (w *world) replaceHealthy(t turn) {
	if w.isCalm() {
		w.replace(t.m)
		w.recover()
	}
}

// rusdNear is this member, or another if this one runs etcd, or nil.
func (w *world) rusdNear(m *member) *member { return w.near(m, false) }

func (w *world) near(m *member, isEtcd bool) *member {
	for _, other := range append([]*member{m}, w.members...) {
		if other.isEtcd == isEtcd {
			return other
		}
	}
	return nil
}

func (w *world) adopt(t turn) {
	m := w.near(t.m, true)
	if m == nil || m.hindered > 0 {
		return
	}
	pick(t, m.stop, m.kill)()
	m.hasForgotten = m.hasForgotten || w.config.has("backup") && len(filesIn(w.archive.dir)) > 0 && !w.remembersArchive()
	m.isEtcd = false
	if t.IntN(3) == 0 && w.config.has("operator") {
		w.launch(m)
		time.Sleep(time.Duration(t.IntN(300)) * time.Millisecond)
	}
	w.start(m)
	for line := range strings.Lines(m.output()) {
		if _, rest, has := strings.Cut(line, `"delete_with":"`); has {
			command, _, _ := strings.Cut(rest, `"`)
			w.checkPrintedCommands("adoption", command, m.dataDir)
		}
	}
}

// revert promises that etcd continues as this member. So a cluster that took writes before must take them afterwards.
func (w *world) revert(t turn) {
	m := w.rusdNear(t.m)
	if m == nil || m.hindered > 0 || m.mayExit {
		return
	}
	wasWell := w.isCalm() && w.probe() == nil
	pick(t, m.stop, m.kill)()
	p := rusdutl("revert", "--data-dir="+m.dataDir, "--target-version="+w.config["etcd"])
	p.writes = m.dataDir
	r := w.operate(t, p)
	// An interrupted attempt may have been complete.
	backend, err := os.Stat(filepath.Join(m.dataDir, "member/snap/db"))
	m.isEtcd = r.ok() || err == nil && backend.Mode().IsRegular()
	m.hasForgotten = m.hasForgotten || m.isEtcd
	w.start(m)
	if r.ok() && wasWell {
		if err := eventually(notice, w.probe); err != nil && !w.onlyOthersAreFull(m) {
			w.report(2, "writes stop after a revert", "%v; etcd says: %s", err, m.lastWords())
		}
	}
}

// onlyOthersAreFull says whether there are alarms, and all of them are NOSPACE of other members.
func (w *world) onlyOthersAreFull(m *member) bool {
	list, err := pb.NewMaintenanceClient(m.Conn).Alarm(w.within(attempt), &pb.AlarmRequest{Action: pb.AlarmRequest_GET})
	if err != nil || len(list.Alarms) == 0 {
		return false
	}
	w.logf("alarms after the revert of %x: %v", list.Header.MemberId, list.Alarms)
	return !slices.ContainsFunc(list.Alarms, func(alarm *pb.AlarmMember) bool {
		return alarm.MemberID == list.Header.MemberId || alarm.Alarm != pb.AlarmType_NOSPACE
	})
}
